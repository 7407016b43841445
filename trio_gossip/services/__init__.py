"""Sans-IO protocols that the engine carries: shared state, key rotation and Serf."""
