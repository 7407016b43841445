"""Why a peer could not be reached or would not talk: evidence, never a verdict by itself."""

from __future__ import annotations

from enum import IntEnum, StrEnum

from trio_gossip._util.exports import exported_from


@exported_from("trio_gossip")
class DialFailure(StrEnum):
    """How an attempt to open or use a stream ended. An input of the engine."""

    REFUSED = "refused"
    """The port is closed (connection refused): the process is gone, the host is up."""
    TIMED_OUT = "timed_out"
    """Nothing came back in time: the host, the path or the process stalls."""
    RESET = "reset"
    """The connection was made and then broken by the other side."""
    ENDED = "ended"
    """The other side closed the connection in order, after all that it had sent."""
    UNREACHABLE = "unreachable"
    """The network said that there is no path to the host."""
    HANDSHAKE = "handshake"
    """The host answered, but not as a member that may talk to us (TLS, keys)."""
    OTHER = "other"


class RefusalReason(IntEnum):
    """What a refusal frame says; the number is the wire value."""

    BUSY = 1
    """Too many exchanges are open; try later."""
    INCOMPATIBLE = 2
    """The two sides share no protocol version."""
    NOT_ADMITTED = 3
    """The admission rule or hook of the peer turned this member away."""
    LEAVING = 4
    """The peer is leaving the cluster."""
    TOO_LARGE = 5
    """More members or bytes than the peer accepts."""
    MALFORMED = 6
    """The peer could not make sense of a frame."""
    WRONG_MEMBER = 7
    """The peer is not the member that was meant."""
    UNKNOWN = 255
    """A reason that this version does not know."""

    def __str__(self) -> str:
        """The word, as of the other enumerations."""
        return self.name.lower()


class Outcome(IntEnum):
    """What became of a question; the number is the wire value."""

    ANSWERED = 0
    """The payload is the answer."""
    RAISED = 1
    """What answers it raised an error; the payload says which one."""
    BUSY = 2
    """As many as the member takes at once are under way. This one was not begun."""
    UNKNOWN = 3
    """Nothing answers this name there."""
    TOO_LONG = 4
    """The question is longer than that member takes."""
    FREE = 5
    """There is a place for the question, which is to be asked now."""


@exported_from("trio_gossip")
class Evidence(IntEnum):
    """What is known of a member that does not answer; the number is the wire value.

    Of two findings about one incarnation by one member the higher one is kept: a process that was
    paused may be killed, but a process that is gone comes back with a higher incarnation only.
    """

    SILENT = 0
    """Nothing came back: the host, the path or both kinds of sockets."""
    STALLED = 1
    """The kernel of its host accepts connections, and the process does not answer."""
    REFUSED = 2
    """Its port is closed (TCP reset or ICMP port unreachable): the process is gone."""

    def __str__(self) -> str:
        """The word, as of the other enumerations."""
        return self.name.lower()


@exported_from("trio_gossip")
class Reached(StrEnum):
    """How others reach a member."""

    UNKNOWN = "unknown"
    """Nobody is there to say so, or what they say does not agree."""
    YES = "yes"
    """By datagrams and by streams."""
    DATAGRAMS = "by datagrams only"
    """Nobody can open a stream to it: long messages and state come late."""
    STREAMS = "by streams only"
    """Datagrams do not arrive, or its answers do not: news is slow."""
    NO = "no"
    """It can call others, and nobody can call it."""
