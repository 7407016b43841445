"""The datagrams in which members compare their settings.

``docs/internals/wire_services.md`` specifies them.
"""

from __future__ import annotations

import hashlib
import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip.codec import DecodeError

if TYPE_CHECKING:
    from collections.abc import Sequence

REQUEST: Final = 1
RESPONSE: Final = 2

NO_LIST: Final = bytes(8)
"""The digest of a member without the setting."""

_LAYOUT: Final = struct.Struct(">BQ8sd")


class Settings(NamedTuple):
    """What all members of a quorum must agree on."""

    list_digest: bytes
    lease_seconds: float


class Message(NamedTuple):
    """A request or a response.

    Attributes:
        kind: ``REQUEST`` or ``RESPONSE``.
        life: The life of the process that is asked. A response repeats that of its request.
    """

    kind: int
    life: int
    settings: Settings


def digest_of(entries: Sequence[str]) -> bytes:
    """Return a digest of the entries as written, apart from their order and letter case."""
    if not entries:
        return NO_LIST
    text = ",".join(sorted(entry.lower() for entry in entries))
    return hashlib.sha256(text.encode()).digest()[: len(NO_LIST)]


def encode(message: Message) -> bytes:
    return _LAYOUT.pack(message.kind, message.life, *message.settings)


def parse_untrusted(payload: bytes) -> Message:
    """Parse a payload. Further bytes are ignored, so that a later version can add fields.

    Raises:
        DecodeError: The payload is too short.
    """
    if len(payload) < _LAYOUT.size:
        raise DecodeError("shape")
    kind, life, list_digest, lease_seconds = _LAYOUT.unpack_from(payload)
    return Message(kind, life, Settings(list_digest, lease_seconds))
