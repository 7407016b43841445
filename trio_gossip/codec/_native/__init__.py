"""The native wire: CBOR arrays in datagrams and in frames."""
