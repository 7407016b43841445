"""Application messages: reliable delivery, and what other threads post."""
