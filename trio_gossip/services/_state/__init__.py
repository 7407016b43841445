"""Small records that every member holds alike in the end: written anywhere, newest wins."""
