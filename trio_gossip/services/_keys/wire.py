"""The requests and responses of the ``keys`` service, and their CBOR encoding."""

from __future__ import annotations

import math
import struct
from enum import IntEnum
from typing import TYPE_CHECKING, Final

import attrs
from cbor2 import dumps

from trio_gossip._model.keystore import KEY_ID_BYTES
from trio_gossip.codec import DecodeError
from trio_gossip.codec._native.cbor import load_arrays_untrusted
from trio_gossip.codec._native.fields import data, flag, text, uint64
from trio_gossip.services._keys.report import KeyAnswer

if TYPE_CHECKING:
    from collections.abc import Sequence

KEYS_VERSION: Final = 1
"""Format version, the first item of each request and response. Other versions are refused."""

SECRET_BYTES_MAX: Final = 64
"""Maximum size in bytes of a key in a request. A longer key raises ``LocalProtocolError`` at the
sender, and is refused by a receiver.
"""

IDS_MAX: Final = 64
"""Maximum number of key IDs in a response. A member with more keys reports only the first ones."""

ERROR_TEXT_MAX: Final = 200
"""Maximum number of characters in a response's error message. The sender truncates a longer
message, and a receiver treats a response with a longer message as malformed.
"""

_REMOVAL: Final = struct.Struct(f">{KEY_ID_BYTES}sII")
_UNKNOWN_AGE: Final = 0xFFFF_FFFF


class KeyOperation(IntEnum):
    """An operation on the keys. The values are used on the wire."""

    LIST = 0
    INSTALL = 1
    USE = 2
    REMOVE = 3


class KeyPhase(IntEnum):
    """A phase of a key change. The values are used on the wire."""

    CHECK = 0
    """Check that the change is possible, and grant the lease if so. A listing has only this
    phase.
    """
    DO = 1
    """Apply the change, and end the lease."""
    RELEASE = 2
    """Abort the change, and end the lease."""


@attrs.frozen
class KeyRequest:
    """A request from a coordinator to a participant.

    Attributes:
        change: A random ID of the change. A lease is bound to this ID and to the coordinator.
        key_id: The ID of the affected key. Empty for a listing.
        secret: The key material. It is present only in the ``DO`` phase of an install.
        leaked: Whether to remove the key without a grace period. In a listing, whether the response
            is to name the removed keys.
    """

    operation: KeyOperation
    phase: KeyPhase
    change: int = 0
    key_id: bytes = b""
    secret: bytes = attrs.field(default=b"", repr=False)
    leaked: bool = False

    @property
    def asks_for_removals(self) -> bool:
        """Return whether the response is to name the removed keys."""
        return self.operation is KeyOperation.LIST and self.leaked


@attrs.frozen
class Removal:
    """A key that a member has removed.

    Attributes:
        grace: The seconds that remain of its grace period.
        age: The seconds since the removal, or None if the member does not know them.
    """

    key_id: bytes
    grace: float
    age: float | None


def encode_request(request: KeyRequest) -> bytes:
    return dumps(
        [
            KEYS_VERSION,
            int(request.operation),
            int(request.phase),
            request.change,
            request.key_id,
            request.secret,
            request.leaked,
        ]
    )


def decode_request_untrusted(payload: bytes) -> KeyRequest:
    """Decode a request.

    Raises:
        DecodeError: The payload is not a valid request.
    """
    _version, operation_code, phase_code, change, key_id, secret, leaked = _items(payload, 7)
    try:
        operation = KeyOperation(uint64(operation_code))
        phase = KeyPhase(uint64(phase_code))
    except ValueError:
        raise DecodeError("field") from None
    request = KeyRequest(
        operation,
        phase,
        uint64(change),
        data(key_id, KEY_ID_BYTES),
        data(secret, SECRET_BYTES_MAX),
        flag(leaked),
    )

    is_list = operation is KeyOperation.LIST
    if is_list and phase is not KeyPhase.CHECK:  # a listing has only that phase
        raise DecodeError("field")
    if len(request.key_id) != (0 if is_list else KEY_ID_BYTES):  # only a change names a key
        raise DecodeError("field")
    needs_secret = operation is KeyOperation.INSTALL and phase is KeyPhase.DO
    if bool(request.secret) != needs_secret:
        raise DecodeError("field")
    return request


def encode_answer(
    error: str, ids: tuple[bytes, ...], warning: str = "", removals: Sequence[Removal] | None = None
) -> bytes:
    """Encode a response. An empty ``error`` means success. ``removals`` are sent on request."""
    more: list[str | bytes] = []
    if removals is not None:
        more = [_printable(warning), b"".join(map(_pack_removal, removals[-IDS_MAX:]))]
    elif warning:
        more = [_printable(warning)]
    return dumps([KEYS_VERSION, _printable(error), b"".join(ids[:IDS_MAX]), *more])


def _pack_removal(removal: Removal) -> bytes:
    age = _UNKNOWN_AGE if removal.age is None else _whole_seconds(removal.age)
    return _REMOVAL.pack(removal.key_id, _whole_seconds(removal.grace), age)


def _whole_seconds(seconds: float) -> int:
    return math.ceil(min(seconds, _UNKNOWN_AGE - 1))  # a grace period may be infinite


def _printable(message: str) -> str:
    return "".join(letter if letter.isprintable() else " " for letter in message[:ERROR_TEXT_MAX])


def decode_answer_untrusted(payload: bytes) -> KeyAnswer:
    """Decode a response.

    Raises:
        DecodeError: The payload is not a valid response.
    """
    _version, raw_error, raw_ids, *optional = _items(payload, 3, 4, 5)
    error = text(raw_error, ERROR_TEXT_MAX)
    ids = data(raw_ids, IDS_MAX * KEY_ID_BYTES)
    if not ids or len(ids) % KEY_ID_BYTES:  # every member has at least its primary key
        raise DecodeError("field")
    starts = range(0, len(ids), KEY_ID_BYTES)
    keys = tuple(ids[at : at + KEY_ID_BYTES].hex() for at in starts)
    warning = text(optional[0], ERROR_TEXT_MAX) if optional else ""
    _removals_in(optional[1:])  # a response is valid only as a whole
    return KeyAnswer(ok=not error, error=error, keys=keys, warning=warning)


def decode_removals_untrusted(payload: bytes) -> list[Removal]:
    """Decode the removals in a response. One without that item names none.

    Raises:
        DecodeError: The payload is not a valid response.
    """
    decode_answer_untrusted(payload)  # a response is valid only as a whole
    return _removals_in(_items(payload, 3, 4, 5)[4:])


def _removals_in(optional: list[object]) -> list[Removal]:
    if not optional:
        return []
    packed = data(optional[0], IDS_MAX * _REMOVAL.size)
    if len(packed) % _REMOVAL.size:
        raise DecodeError("field")
    return [
        Removal(key_id, grace, None if age == _UNKNOWN_AGE else age)
        for key_id, grace, age in _REMOVAL.iter_unpack(packed)
    ]


def _items(payload: bytes, *counts: int) -> list[object]:
    """Decode an array that starts with ``KEYS_VERSION``, and has one of these lengths."""
    (items,) = load_arrays_untrusted(payload, 0, 1)
    if len(items) not in counts or type(items[0]) is not int:
        raise DecodeError("shape")
    if items[0] != KEYS_VERSION:
        raise DecodeError("version")
    return items
