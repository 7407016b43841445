"""The conformance suite for transports. It imports neither pytest nor any transport."""
