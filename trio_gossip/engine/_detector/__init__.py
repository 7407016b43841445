"""Finding silent members, and what becomes of them."""
