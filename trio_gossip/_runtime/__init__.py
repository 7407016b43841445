"""The trio tasks of one member, which perform what the engine decides."""
