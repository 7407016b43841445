"""The sans-IO encryption interface that the simulator depends on. It contains no cryptography.

:mod:`trio_gossip.testing.sealed` implements it with the real encryption layer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import attrs

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip.engine._service import Service


@attrs.frozen
class Fed:
    """The result of feeding received bytes to an encrypted stream.

    Attributes:
        content: The plaintext for the engine.
        fault: The peer's protocol error, or "" if there is none. An error makes the stream
            unusable.
        again: True if the peer sent newer keys, so that this member should dial once more.
    """

    content: bytes = b""
    fault: str = ""
    again: bool = False


class StreamSeal(Protocol):
    """The encryption state of one end of a stream."""

    @property
    def can_seal(self) -> bool:
        """Return whether a key is available for encrypting data."""
        ...

    @property
    def ended(self) -> bool:
        """Return whether the peer has sent its end-of-stream record."""
        ...

    def take_outgoing(self) -> bytes:
        """Return and clear the pending handshake bytes."""
        ...

    def feed(self, data: bytes) -> Fed:
        """Decrypt bytes from the peer. Invalid input is reported in the result, not raised."""
        ...

    def seal(self, data: bytes) -> bytes:
        """Encrypt data for sending."""
        ...

    def end(self) -> bytes:
        """Return the end-of-stream record."""
        ...


class NodeSeal(Protocol):
    """The encryption state of one process. ``now`` is always a reading of that process's clock."""

    @property
    def overhead(self) -> int:
        """Return the number of bytes that encryption adds to a packet."""
        ...

    @property
    def key_ids(self) -> tuple[str, ...]:
        """Return the hexadecimal IDs of the keys in the keyring, primary key first."""
        ...

    @property
    def secrets(self) -> tuple[bytes, ...]:
        """Return the secret keys, primary key first."""
        ...

    @property
    def services(self) -> Sequence[Service]:
        """Return the services to add to the engine, which implement key rotation commands."""
        ...

    def brings_up(self, key_id: str) -> bool:
        """Return whether a peer may dial with this key: it is current or in its grace period."""
        ...

    def identify(self, secret: bytes) -> bytes:
        """Return the ID of a key.

        Raises:
            ValueError: ``secret`` is not a valid key.
        """
        ...

    def seal(self, data: bytes, address: Address, now: float) -> list[tuple[bytes, Address]]:
        """Return the datagrams to send for a packet: its ciphertext, or a handshake first."""
        ...

    def open(
        self, data: bytes, source: Address, now: float
    ) -> tuple[Sequence[bytes], Sequence[tuple[bytes, Address]]]:
        """Decrypt a datagram, and return its packets and any datagrams to send in response."""
        ...

    def is_handshake(self, data: bytes) -> bool:
        """Return whether a datagram belongs to the encryption layer and carries no packet."""
        ...

    def stream(self, *, accepted: bool) -> StreamSeal:
        """Create the encryption state for one end of a stream."""
        ...

    def save(self) -> None:
        """Save the keyring for this member's next process."""
        ...


class Sealing(Protocol):
    """A factory for the encryption state of simulated members, which also keeps their key files."""

    def saved(self, name: str) -> tuple[bytes, ...]:
        """Return the keys that a member will load at its next start, primary key first."""
        ...

    def give(self, name: str, secrets: Sequence[bytes]) -> None:
        """Replace a member's saved keys, to simulate a wrong or outdated key file.

        Raises:
            ValueError: The secrets are not valid keys.
        """
        ...

    def hand_out(self, secrets: Sequence[bytes]) -> None:
        """Set the initial keys for members that start for the first time from now on.

        Raises:
            ValueError: The secrets are not valid keys.
        """
        ...

    def begin(self, name: str, entropy: random.Random, clock: Callable[[], float]) -> NodeSeal:
        """Create a new process's encryption state, with the keys that its predecessor last had.

        Args:
            name: The member's name.
            entropy: The source of all randomness for this process's encryption.
            clock: Returns the member's monotonic time in seconds.
        """
        ...
