"""A network inside one process, with seeded faults."""
