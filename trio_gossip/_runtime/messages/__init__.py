"""Application messages: reliable delivery, and messages posted from other threads."""
