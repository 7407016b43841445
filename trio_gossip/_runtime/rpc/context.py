"""The parts of a call that the RPC modules share: its nesting depth, its inlet and its name."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.quoting import quoted
from trio_gossip.codec import DecodeError
from trio_gossip.codec._native import fields

if TYPE_CHECKING:
    from trio_gossip._model.errors import PeerUnreachableError
    from trio_gossip.services._rpc.items import Inlet

NESTING: Final = ContextVar("nesting depth of calls", default=0)
"""The nesting depth of an RPC call made in this context: 0 outside of handlers."""

INLET: Final[ContextVar[Inlet | None]] = ContextVar("inlet of a stream", default=None)
"""Set while this task makes a streaming call. It covers all attempts of that call."""


class Attempt(NamedTuple):
    """An attempt of a call that is about to be sent; see :meth:`.RpcClient.start_call`."""

    member: str
    name: str
    has_choice: bool
    is_for_owner: bool
    waits_for_slot: bool


CheckAttempt: TypeAlias = Callable[[Attempt], None]

CHECK_ATTEMPT: Final[ContextVar[CheckAttempt | None]] = ContextVar(
    "check of each attempt", default=None
)
"""If set, it sees each attempt of this task's call, and may fail that attempt by raising."""


def may_retry(error: PeerUnreachableError, *, again: bool) -> bool:
    """Return whether this task's call may be tried again after its member became unreachable.

    Args:
        error: The error of the last attempt.
        again: Whether the program allows its handler to run twice.
    """
    if error.may_have_begun and not again:
        return False
    # A stream would start from its beginning, so its reader would get items twice.
    inlet = INLET.get()
    return inlet is None or not inlet.received


def check_name(name: str) -> None:
    """Raise LocalProtocolError for a handler name that other members would reject."""
    try:
        fields.name(name)
    except DecodeError:
        text = f"{quoted(name)} is not a valid handler name: use 1 to 255 bytes of printable text"
        raise LocalProtocolError(text) from None


class InvalidRequestError(ValueError):
    """A request does not fit its handler's type, which is the caller's fault."""
