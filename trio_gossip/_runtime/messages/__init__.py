"""Messages of the application: reliable ones, and those that other threads hand in."""
