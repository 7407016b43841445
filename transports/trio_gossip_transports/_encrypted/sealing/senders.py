"""Incoming sessions: a bounded table of the senders to which this member has issued tokens."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip_transports._encrypted.sealing.window import Window

if TYPE_CHECKING:
    from collections import Counter

    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

BOOT_BYTES: Final = 8
"""Size of the random boot ID that a sender picks when it starts."""

SENDERS_MAX: Final = 16_384
"""Maximum number of confirmed sender sessions. Beyond this, the session idle for longest is evicted
(``senders_forgotten``). That sender's next packet is lost and triggers a new handshake.
"""

NEWCOMERS_MAX: Final = 1024
"""Maximum number of senders that have sent a HELLO but no data yet. Beyond this, the oldest is
evicted (``newcomers_forgotten``).
"""


@attrs.define(eq=False)
class SenderSession:
    """The session of one sender, identified by its boot ID."""

    token: bytes = attrs.field(repr=False)
    tail: bytes = attrs.field(repr=False)
    """The associated data that follows each packet's header: the sender's boot ID and our label."""
    window: Window = attrs.field(factory=Window, repr=False)
    ciphers: dict[bytes, AESGCM] = attrs.field(factory=dict[bytes, "AESGCM"], repr=False)
    """Ciphers by key ID, created on first use."""


class Senders:
    """The sender sessions, in two LRU tables: confirmed senders and newcomers.

    A HELLO alone proves little, because it can be replayed, and an attacker with many recorded
    HELLOs could fill any table. So a sender remains a newcomer until it sends a packet with its
    token, and newcomers can evict only other newcomers.
    """

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self.proven: OrderedDict[bytes, SenderSession] = OrderedDict()
        """Confirmed senders by token. The sealer's hot path reads and reorders this directly."""
        self._newcomers: OrderedDict[bytes, SenderSession] = OrderedDict()
        self._by_boot: dict[bytes, SenderSession] = {}

    def __len__(self) -> int:
        return len(self._by_boot)

    def newcomer(self, token: bytes) -> SenderSession | None:
        """Return the unconfirmed sender with this token, or None."""
        return self._newcomers.get(token)

    def of_boot(self, boot: bytes) -> SenderSession | None:
        """Return the sender with this boot ID, or None."""
        return self._by_boot.get(boot)

    def admit(self, token: bytes, boot: bytes, label: bytes) -> SenderSession:
        """Add a sender as a newcomer, and return its session."""
        sender = SenderSession(token, boot + label)
        self._newcomers[token] = sender
        self._by_boot[boot] = sender
        self._counts["senders_admitted"] += 1
        if len(self._newcomers) > NEWCOMERS_MAX:
            self._forget(self._newcomers.popitem(last=False)[1], "newcomers_forgotten")
        return sender

    def prove(self, token: bytes) -> None:
        """Confirm a newcomer. An authentic packet with its token shows that it is not a replay."""
        self.proven[token] = self._newcomers.pop(token)
        if len(self.proven) > SENDERS_MAX:
            self._forget(self.proven.popitem(last=False)[1], "senders_forgotten")

    def _forget(self, sender: SenderSession, counter: str) -> None:
        del self._by_boot[sender.tail[:BOOT_BYTES]]
        self._counts[counter] += 1

    def forget_ciphers(self) -> None:
        """Discard the cached ciphers after a key change, so that removed keys stop working."""
        for sender in self._by_boot.values():
            sender.ciphers.clear()

    def clear(self) -> None:
        """Discard all sessions."""
        self.proven.clear()
        self._newcomers.clear()
        self._by_boot.clear()
