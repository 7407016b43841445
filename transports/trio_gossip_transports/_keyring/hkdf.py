"""HKDF with SHA-256 (RFC 5869), limited to outputs of at most one block.

``hmac.digest`` runs in C and takes a tenth of the time of an HKDF object. A cluster key is
uniformly random, so a single extract step when the key is loaded serves all derivations.
"""

from __future__ import annotations

import hmac
from typing import Final

_SALT: Final = b"trio-gossip sealing 1"
_BLOCK: Final = 32


def extract(secret: bytes) -> bytes:
    """Return the 32-byte result of HKDF-Extract with this protocol's salt."""
    return hmac.digest(_SALT, secret, "sha256")


def expand(prk: bytes, info: bytes, size: int) -> bytes:
    """Derive up to 32 bytes for the purpose ``info`` with HKDF-Expand.

    Raises:
        ValueError: ``size`` is not between 1 and 32.
    """
    if not 0 < size <= _BLOCK:
        raise ValueError(f"size must be from 1 to {_BLOCK} bytes, not {size}")
    return hmac.digest(prk, info + b"\x01", "sha256")[:size]
