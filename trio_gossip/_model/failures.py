"""Enumerations of the ways in which a peer can be unreachable or refuse a request.

These are evidence for the failure detector. None of them alone makes a member failed.
"""

from __future__ import annotations

from enum import IntEnum, StrEnum
from typing import Final

from trio_gossip._util.exports import exported_from


@exported_from("trio_gossip")
class DialFailure(StrEnum):
    """The way in which opening or using a stream failed. The driver reports it to the engine."""

    REFUSED = "refused"
    """The connection was refused: the host is up, but the process is gone."""
    TIMED_OUT = "timed_out"
    """There was no response in time: the host, the network or the process is stalled."""
    RESET = "reset"
    """The peer reset an established connection."""
    ENDED = "ended"
    """The peer closed the connection in an orderly way, after sending all its data."""
    UNREACHABLE = "unreachable"
    """The network reported that there is no route to the host."""
    HANDSHAKE = "handshake"
    """The host responded, but the TLS or keyring handshake failed."""
    OTHER = "other"


_WORDS_BY_FAILURE: Final = {
    DialFailure.REFUSED: "refused",
    DialFailure.TIMED_OUT: "timed out",
    DialFailure.RESET: "connection reset",
    DialFailure.ENDED: "the peer closed the connection",
    DialFailure.UNREACHABLE: "unreachable",
    DialFailure.HANDSHAKE: "handshake failed",
    DialFailure.OTHER: "connection failed",
}


def describe_dial_failure(failure: DialFailure, detail: str = "") -> str:
    """Return what has happened to a stream, for a message that has named the peer."""
    words = _WORDS_BY_FAILURE[failure]
    if not detail:
        return words
    return detail if failure is DialFailure.OTHER else f"{words} ({detail})"


class RefusalReason(IntEnum):
    """The reason in a refusal frame. The numbers are the values on the wire."""

    BUSY = 1
    """The peer has too many open exchanges; retry later."""
    INCOMPATIBLE = 2
    """The two sides have no protocol version in common."""
    NOT_ADMITTED = 3
    """The peer's admission rules or hook rejected this member."""
    LEAVING = 4
    """The peer is leaving the cluster."""
    TOO_LARGE = 5
    """The request has more members or bytes than the peer accepts."""
    MALFORMED = 6
    """The peer could not decode a frame."""
    WRONG_MEMBER = 7
    """The peer is not the member that the request was addressed to."""
    UNKNOWN = 255
    """A reason that this version does not recognise."""

    def __str__(self) -> str:
        """Return the lowercase name, to match the string enumerations."""
        return self.name.lower()


class Outcome(IntEnum):
    """The status of an RPC response. The numbers are the values on the wire."""

    ANSWERED = 0
    """The call succeeded, and the payload is the response."""
    RAISED = 1
    """The handler raised an exception, which the payload describes."""
    BUSY = 2
    """The handler is at its concurrency limit, and the call was not started."""
    UNKNOWN = 3
    """The member has no handler with this name."""
    TOO_LONG = 4
    """The request is larger than the member accepts."""
    FREE = 5
    """A slot is reserved for the waiting call, whose request should be sent now."""
    ITEMS = 6
    """The payload continues the items of a streaming call, which stays open."""
    READ = 7
    """From the caller: the payload is the number of bytes that a stream's reader has taken."""
    CUT = 8
    """The member has ended a call, because its drain has run out of time."""
    STAMPS = 9
    """From the caller: the payload holds the deadlines of requests that follow."""
    SENT_BACK = 10
    """The call was too late to start. A caller that still waits repeats its request."""


@exported_from("trio_gossip")
class Evidence(IntEnum):
    """The evidence about a member that does not respond. The numbers are the values on the wire.

    If one accuser has two findings about the same incarnation, the higher value is kept. A paused
    process can later be killed, but a dead process only returns with a higher incarnation.
    """

    SILENT = 0
    """There was no response at all: the host is down, or unreachable over both UDP and TCP."""
    STALLED = 1
    """The host's kernel accepts connections, but the process does not respond in time."""
    REFUSED = 2
    """The port is closed (TCP reset or ICMP port unreachable), so the process is gone."""

    def __str__(self) -> str:
        """Return the lowercase name, to match the string enumerations."""
        return self.name.lower()


@exported_from("trio_gossip")
class Reached(StrEnum):
    """The ways in which other members can reach a member."""

    UNKNOWN = "unknown"
    """No other member is available to check, or their reports disagree."""
    YES = "yes"
    """The member is reachable by datagrams and by streams."""
    DATAGRAMS = "by datagrams only"
    """No member can open a stream to it, so long messages and state arrive late."""
    STREAMS = "by streams only"
    """Datagrams to or from the member are lost, so updates reach it slowly."""
    NO = "no"
    """The member can contact others, but no other member can contact it."""
