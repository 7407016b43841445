"""The AES-GCM envelope that memberlist uses for both packets and streams.

The layout is ``version | nonce 12 | ciphertext and tag 16``. Version 1, the only version produced
here, encrypts the plaintext as it is; version 0 pads it to 16-byte blocks. There is no key ID, so a
receiver tries each key of its keyring in order, at most eight.

The format has these weaknesses in any implementation:

* There is no replay protection. Any member accepts a recorded message for as long as its key is
  installed.
* Nonces are random and all members share the key, so a key is limited to 2**32 messages across the
  *whole* cluster (NIST SP 800-38D). That is 25 days at 2,000 packets per second.
* The version is not authenticated, so an attacker without a key can change a recorded version 1 to
  version 0, or the reverse. Padding is checked strictly here, so the change to version 0 succeeds
  only if the plaintext happens to end in valid padding. Either change removes or adds at most 16
  bytes.
"""

from __future__ import annotations

import os
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip_transports._keyring.keyring import Keyring

LABEL: Final = 0xF4
"""First byte of the unencrypted label header, ``F4 | length 1 | label``, which comes first."""

SEALED_BYTES: Final = 29
"""Overhead of version 1 in bytes: version, nonce and tag."""

BLOCK_BYTES: Final = 16
"""Block size to which version 0 pads, by adding 1 to 16 bytes."""

_NONCE_BYTES: Final = 12
_PADDED: Final = 0
_PLAIN: Final = 1
_VERSION: Final = bytes((_PLAIN,))


class Flaw(StrEnum):
    """The reason why a message could not be decrypted."""

    SHORT = "short"
    VERSION = "version"
    UNKNOWN_KEY = "unknown_key"
    PADDING = "padding"


class MemberlistCipher:
    """A cipher that encrypts with the primary key and tries every key to decrypt."""

    def __init__(self, keyring: Keyring, *, entropy: Callable[[int], bytes] = os.urandom) -> None:
        self._keyring = keyring
        self._entropy = entropy
        self._read_keyring()

    def _read_keyring(self) -> None:
        self._ring = self._keyring.snapshot
        self._ciphers = [AESGCM(key.secret) for key in self._ring.keys]

    def seal(self, data: bytes, associated: bytes) -> bytes:
        """Encrypt with a fresh random nonce. The receiver must supply the same associated data."""
        return self._seal(self._entropy(_NONCE_BYTES), data, associated)

    def seal_deterministic(self, data: bytes, associated: bytes) -> bytes:
        """Encrypt deterministically: the same input always gives the same ciphertext.

        This is for replies to unauthenticated peers, who could otherwise exhaust the key's budget
        of random nonces. The nonce is derived from the key, the plaintext and the associated data,
        so different inputs get different nonces.
        """
        key = self._keyring.snapshot.primary
        purpose = b"memberlist always alike" + len(data).to_bytes(8, "big") + data + associated
        return self._seal(key.derive(purpose, _NONCE_BYTES), data, associated)

    def _seal(self, nonce: bytes, data: bytes, associated: bytes) -> bytes:
        if self._keyring.snapshot is not self._ring:
            self._read_keyring()
        return _VERSION + nonce + self._ciphers[0].encrypt(nonce, data, associated)

    def open_untrusted(self, sealed: bytes | memoryview, associated: bytes) -> bytes | Flaw:
        """Return the plaintext, or why decryption failed. Never raises for untrusted input."""
        if self._keyring.snapshot is not self._ring:
            self._read_keyring()
        if len(sealed) < SEALED_BYTES:
            return Flaw.SHORT
        version = sealed[0]
        if version > _PLAIN:
            return Flaw.VERSION
        if version == _PADDED and len(sealed) < SEALED_BYTES + BLOCK_BYTES:
            return Flaw.SHORT
        nonce = bytes(sealed[1 : 1 + _NONCE_BYTES])
        secret = sealed[1 + _NONCE_BYTES :]
        for cipher in self._ciphers:
            try:
                data = cipher.decrypt(nonce, secret, associated)
            except InvalidTag:
                continue
            return data if version == _PLAIN else _unpadded(data)
        return Flaw.UNKNOWN_KEY


def label_header(label: bytes) -> bytes:
    """Return the header that starts each packet and dialled stream; empty without a label."""
    return bytes((LABEL, len(label))) + label if label else b""


def _unpadded(data: bytes) -> bytes | Flaw:
    size = data[-1]
    if not 1 <= size <= BLOCK_BYTES or len(data) % BLOCK_BYTES:
        return Flaw.PADDING
    if data[-size:] != bytes((size,)) * size:
        return Flaw.PADDING
    return data[:-size]
