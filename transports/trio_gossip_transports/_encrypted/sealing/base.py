"""The sans-IO interface between the encrypted transport and a datagram encryption format."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections import Counter

    from trio_gossip._model.addresses import Address


class Trouble(StrEnum):
    """A configuration mismatch with a peer. The value is logged after the peer's address."""

    UNSEALED = "sends unencrypted packets"
    UNKNOWN_KEY = "encrypts with a key that is not on our keyring"
    OTHER_LABEL = "has a different label, or does not hold the key that it names"
    REFUSES_OUR_KEY = "reports that it does not know our key"
    REFUSES_OUR_LABEL = "reports that it has a different label"
    REFUSES_PLAIN = "reports that it accepts only encrypted packets"


class Opened(NamedTuple):
    """The result of decrypting one datagram. ``packets`` is empty if it carried no valid payload.

    Attributes:
        packets: The decrypted payloads.
        outgoing: Datagrams to send immediately, such as handshake replies.
        trouble: A mismatch that should be logged, if any.
    """

    packets: list[bytes]
    outgoing: list[tuple[bytes, Address]]
    trouble: Trouble | None = None


class PacketSealer(Protocol):
    """An encryption format for datagrams. ``now`` is always in monotonic seconds."""

    overhead: int
    """Number of bytes that encryption adds to a packet."""

    counts: Counter[str]
    """Counters of drops and handshake events, by reason."""

    def seal(self, data: bytes, address: Address, now: float) -> list[tuple[bytes, Address]]:
        """Encrypt a packet, and return the datagrams to send now, which may be a handshake."""
        ...

    def open(self, data: bytes, source: Address, now: float) -> Opened:
        """Verify and decrypt a datagram. Never raises for untrusted input."""
        ...
