"""The encryption formats, sans-IO: they map bytes, addresses and the time to bytes.

As in AEAD libraries, to *seal* is to encrypt and authenticate, and to *open* is to verify and
decrypt.

Each sealer follows the changes of its ``keyring``, and needs the same ``label`` as its peer. Only
tests override ``entropy``, the source of random bytes. The end of a stream that has not dialled is
the ``accepted`` one.
"""
