"""The parts of a call that the RPC client and server share: its nesting depth and its name."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.codec._native import fields

NESTING: Final = ContextVar("nesting depth of calls", default=0)
"""The nesting depth of an RPC call made in this context: 0 outside of handlers."""


def check_name(name: str) -> None:
    """Raise LocalProtocolError for a handler name that other members would reject."""
    try:
        fields.name(name)
    except DecodeError:
        text = f"{name!r} is not a valid handler name: use 1 to 255 bytes of printable text"
        raise LocalProtocolError(text) from None


class InvalidRequestError(ValueError):
    """A request does not fit its handler's type, which is the caller's fault."""
