"""The names and payloads of a replica; see ``docs/internals/wire_services.md``."""

from __future__ import annotations

import hashlib
from enum import Enum
from typing import Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import name_error
from trio_gossip.services._rpc.tally import BUILT_IN_PREFIX

REPLICA_NAME_BYTES_MAX: Final = 230
"""Maximum bytes of a replica's name, which is part of its topics' names. A longer one raises."""

_FAILURE_BYTES: Final = 500
"""Bytes of an error's description that a peer gets. The local log has the full error."""


class Verb(Enum):
    """The first byte of a request."""

    STATUS = b"?"
    GREET = b"g"
    """Asks for a repair: the caller has seen the receiver join, or has missed its deltas."""
    PULL = b"<"
    """With a digest. A holder whose own digest differs responds with its snapshot."""
    COMPARE = b"="
    """With a digest. The response only says whether the receiver's own differs."""
    OFFER = b"o"
    """A ``COMPARE`` from a holder that stops. If the digests are equal, the receiver has loaded."""
    PUSH = b">"
    """With a snapshot, which the receiver merges."""
    REPAIR = b"r"
    """A ``PUSH`` that the receiver announces if it changes its state."""
    HAND_OVER = b"h"
    """A ``REPAIR`` from a holder that stops. Afterwards the receiver has loaded."""


class Status(Enum):
    """The first byte of a response."""

    ABSENT = b"-"
    LOADING = b"l"
    HOLDING = b"h"
    DIFFERS = b"d"
    """The digests differ. In response to ``PULL``, the snapshot follows."""
    STRANGER = b"s"
    """The receiver of a greeting does not list its sender yet."""
    FAILED = b"!"
    """The program's ``snapshot`` or ``merge`` has raised. A description follows."""
    UNKNOWN_VERB = b"u"


def check_replica_name(name: object) -> None:
    """Raise TypeError or LocalProtocolError for an invalid name."""
    if not isinstance(name, str):
        raise TypeError(f"a replica's name must be a str, not {type(name).__name__}")
    fault = name_error(name)
    if len(name.encode(errors="replace")) > REPLICA_NAME_BYTES_MAX:
        fault = f"is longer than {REPLICA_NAME_BYTES_MAX} bytes"
    if fault:
        raise LocalProtocolError(f"the replica's name {name[:40]!r} {fault}")


def wire_name(name: str) -> str:
    """Return the name of a replica's handler, which is also the topic of its deltas."""
    return f"{BUILT_IN_PREFIX}replica {name}"


def announcement_topic(name: str) -> str:
    """Return the topic on which a holder tells the others to pull from it."""
    return f"{BUILT_IN_PREFIX}replica-news {name}"


def digest_of(snapshot: bytes) -> bytes:
    """Return the digest by which two members compare their snapshots."""
    return hashlib.sha256(snapshot).digest()


def encode(kind: Verb | Status, body: bytes = b"") -> bytes:
    first_byte: bytes = kind.value
    return first_byte + body


def encode_failure(error: Exception) -> bytes:
    """Encode the response for an error of the program's functions."""
    text = f"{type(error).__name__}: {error}"
    return encode(Status.FAILED, text.encode(errors="backslashreplace")[:_FAILURE_BYTES])


def decode_failure(body: bytes) -> tuple[str, str]:
    """Return the type and the message of the error in a ``FAILED`` response."""
    error_type, _, message = body[:_FAILURE_BYTES].decode(errors="replace").partition(": ")
    return error_type, message


def decode_request(payload: bytes) -> tuple[Verb | None, bytes]:
    """Return a request's verb, or None for an unknown one, and its body."""
    try:
        return Verb(payload[:1]), payload[1:]
    except ValueError:
        return None, b""


def decode_response(payload: bytes) -> tuple[Status | None, bytes]:
    """Return a response's status, or None for an unknown one, and its body."""
    try:
        return Status(payload[:1]), payload[1:]
    except ValueError:
        return None, b""
