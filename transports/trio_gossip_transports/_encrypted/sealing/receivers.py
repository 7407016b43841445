"""Outgoing sessions: the tokens that receivers have issued, and packets waiting for a token."""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address

NONCE_BYTES: Final = 8
"""Size of the random nonce that matches a WELCOME to its HELLO."""

RECEIVERS_MAX: Final = 16_384
"""Maximum number of stored receiver tokens. Beyond this, the least recently used token is evicted
(``receivers_forgotten``), and the next packet to its address waits for a handshake.
"""

ADDRESSES_OF_TOKEN_MAX: Final = 8
"""Maximum number of addresses per receiver, since a host may have several. Beyond this, the oldest
address is evicted (``receivers_forgotten``) and needs a new handshake.
"""

WAITING_ADDRESSES_MAX: Final = 1024
"""Maximum number of addresses with an unanswered HELLO. Beyond this, the oldest handshake is
abandoned along with its queued packets (``handshake_given_up``).
"""

WAITING_PACKETS_MAX: Final = 8
"""Maximum number of packets queued per address during a handshake. Beyond this, the oldest packet
is dropped (``waiting_dropped``).
"""

WAITING_SECONDS: Final = 2.0
"""Maximum time that a packet waits for a handshake. An older packet is stale and is dropped."""

HELLO_RETRY_SECONDS: Final = 0.25
"""Minimum interval between HELLOs to one address, whatever the packet rate (``hello_sent``)."""


@attrs.define(eq=False)
class Waiting:
    """A pending handshake with one address."""

    nonce: bytes = attrs.field(repr=False)
    hello_sent_at: float = float("-inf")
    """Time of the last HELLO, in monotonic seconds."""
    packets: deque[tuple[float, bytes]] = attrs.field(
        factory=deque[tuple[float, bytes]], repr=False
    )
    """The queued packets, each with the time at which it was queued."""


class Receivers:
    """The receivers' tokens by address, in LRU order, and the pending handshakes."""

    def __init__(self, counts: Counter[str], entropy: Callable[[int], bytes]) -> None:
        self._counts = counts
        self._entropy = entropy
        self.tokens: OrderedDict[Address, bytes] = OrderedDict()
        """Tokens by address. The sealer's hot path reads and reorders this mapping directly."""
        self._addresses: dict[bytes, dict[Address, None]] = {}  # reverse index of `tokens`
        self._waiting: OrderedDict[Address, Waiting] = OrderedDict()
        self._nonces: dict[bytes, Address] = {}

    @property
    def is_waiting(self) -> bool:
        """Return whether any handshake is waiting for a WELCOME."""
        return bool(self._nonces)

    def addresses_of(self, token: bytes) -> tuple[Address, ...]:
        """Return the addresses of the receiver that issued ``token``; empty if it is unknown."""
        return tuple(self._addresses.get(token, ()))

    def enqueue(self, data: bytes, address: Address, now: float) -> None:
        """Queue a packet until the handshake with ``address`` completes."""
        packets = self._pending(address).packets
        if len(packets) == WAITING_PACKETS_MAX:
            packets.popleft()
            self._counts["waiting_dropped"] += 1
        packets.append((now, data))

    def hello_nonce(self, address: Address, now: float) -> bytes | None:
        """Return the nonce for a HELLO to ``address``, or None if a HELLO was sent too recently."""
        waiting = self._pending(address)
        if now - waiting.hello_sent_at < HELLO_RETRY_SECONDS:
            return None
        waiting.hello_sent_at = now
        return waiting.nonce

    def _pending(self, address: Address) -> Waiting:
        waiting = self._waiting.get(address)
        if waiting is None:
            waiting = Waiting(self._entropy(NONCE_BYTES))
            self._waiting[address] = waiting
            self._nonces[waiting.nonce] = address
            if len(self._waiting) > WAITING_ADDRESSES_MAX:
                _, given_up = self._waiting.popitem(last=False)
                self._nonces.pop(given_up.nonce, None)
                self._counts["handshake_given_up"] += 1
                self._counts["waiting_dropped"] += len(given_up.packets)
        return waiting

    def complete(
        self, nonce: bytes, token: bytes, now: float
    ) -> tuple[Address, list[bytes]] | None:
        """Store the token from a WELCOME, and return its address and the packets queued for it.

        Return None if no pending handshake has this nonce, as for a duplicated or replayed WELCOME.
        """
        address = self._nonces.pop(nonce, None)
        if address is None:
            return None
        waiting = self._waiting.pop(address)
        self._forget(address)
        self.tokens[address] = token
        addresses = self._addresses.setdefault(token, {})
        addresses[address] = None
        if len(addresses) > ADDRESSES_OF_TOKEN_MAX:
            self._forget(next(iter(addresses)))
            self._counts["receivers_forgotten"] += 1
        if len(self.tokens) > RECEIVERS_MAX:
            self._forget(next(iter(self.tokens)))
            self._counts["receivers_forgotten"] += 1
        fresh = [data for then, data in waiting.packets if now - then <= WAITING_SECONDS]
        self._counts["waiting_dropped"] += len(waiting.packets) - len(fresh)
        return address, fresh

    def _forget(self, address: Address) -> None:
        token = self.tokens.pop(address, None)
        if token is not None:
            addresses = self._addresses[token]
            del addresses[address]
            if not addresses:
                del self._addresses[token]

    def clear(self) -> None:
        """Discard all tokens and pending handshakes."""
        self.tokens.clear()
        self._addresses.clear()
        self._waiting.clear()
        self._nonces.clear()
