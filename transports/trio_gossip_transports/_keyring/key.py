""":class:`Key`: a shared cluster key that reveals its secret only on explicit request."""

from __future__ import annotations

import base64
import re
import secrets
from contextlib import suppress
from typing import Final, Self

from trio_gossip._util.exports import exported_from
from trio_gossip_transports._keyring.hkdf import expand, extract

KEY_SIZES: Final = (16, 24, 32)
"""Key sizes in bytes for AES-128, AES-192 and AES-256."""


@exported_from("trio_gossip_transports")
class Key:
    """A secret of 16, 24 or 32 bytes that all members of a cluster share.

    Keys are equal if their secrets are equal. ``repr`` and ``str`` show only the ID and the size.

    Args:
        secret: The raw key.

    Raises:
        ValueError: ``secret`` has another length.
        TypeError: ``secret`` is not bytes.
    """

    __slots__ = ("_prk", "_secret", "id")

    _prk: bytes
    _secret: bytes
    id: bytes
    """A four-byte identifier, derived from the key by a one-way hash and sent unencrypted."""

    def __init__(self, secret: bytes) -> None:
        _check(secret)
        prk = extract(secret)
        for name, value in (("_secret", secret), ("_prk", prk), ("id", expand(prk, b"id", 4))):
            object.__setattr__(self, name, value)

    @classmethod
    def generate(cls, size: int = 32) -> Self:
        """Generate a key of ``size`` bytes with the operating system's random generator.

        Raises:
            ValueError: ``size`` is not 16, 24 or 32.
        """
        if size not in KEY_SIZES:
            raise ValueError(f"a key must have 16, 24 or 32 bytes, not {size}")
        return cls(secrets.token_bytes(size))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a key from base64, with or without padding. Surrounding quotes are ignored.

        Raises:
            ValueError: ``text`` is not the base64 of 16, 24 or 32 bytes. The message does not
                include the text.
        """
        plain = text.strip().strip("\ufeff\"' ").rstrip("=")
        try:
            secret = base64.b64decode(plain + "=" * (-len(plain) % 4), validate=True)
        except ValueError:
            raise ValueError("a key must be base64 of 16, 24 or 32 bytes") from None
        return cls(secret)

    @property
    def secret(self) -> bytes:
        """Return the raw secret. Do not print or log it."""
        return self._secret

    @property
    def text(self) -> str:
        """Return the secret as base64. Do not print or log it."""
        return base64.b64encode(self._secret).decode()

    @property
    def fingerprint(self) -> str:
        """Return the ID in hexadecimal, which is safe to print."""
        return self.id.hex()

    def derive(self, purpose: bytes, size: int | None = None) -> bytes:
        """Derive a subkey for ``purpose`` (HKDF-Expand, RFC 5869), by default of this key's
        size.
        """
        return expand(self._prk, purpose, len(self._secret) if size is None else size)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Key):
            return NotImplemented
        return secrets.compare_digest(self._secret, other._secret)

    def __hash__(self) -> int:
        return hash(self.id)

    def __repr__(self) -> str:
        return f"<Key {self.fingerprint}, {8 * len(self._secret)} bits>"

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError("a key is immutable")

    def __delattr__(self, name: str) -> None:
        raise AttributeError("a key is immutable")

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, memo: object) -> Self:
        return self

    def __reduce__(self) -> tuple[object, ...]:
        raise TypeError("a key cannot be pickled: it would leak into files and messages")


def looks_like_key(text: str) -> bool:
    """Return whether ``text`` contains a key, so that no message may repeat it."""
    for word in (*re.split(r"[\s,;\[\]]", text), *re.findall(r"[A-Za-z0-9+/]+=", text)):
        with suppress(ValueError):
            Key.parse(word)
            return True
    return False


def _check(secret: object) -> None:
    if not isinstance(secret, bytes):
        raise TypeError(f"a key must be bytes, not {type(secret).__name__}")
    if len(secret) not in KEY_SIZES:
        raise ValueError(f"a key must have 16, 24 or 32 bytes, not {len(secret)}")
