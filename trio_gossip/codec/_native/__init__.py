"""The native wire format: CBOR arrays in datagrams and in length-prefixed stream frames."""
