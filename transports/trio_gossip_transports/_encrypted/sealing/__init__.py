"""The encryption formats, sans-IO: they map bytes, addresses and the time to bytes.

As in AEAD libraries, to *seal* is to encrypt and authenticate, and to *open* is to verify and
decrypt.
"""
