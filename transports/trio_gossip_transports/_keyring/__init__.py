"""Shared cluster keys: the key, the keyring and the key file."""
