"""The trio tasks of one member. They perform what the engine decides."""
