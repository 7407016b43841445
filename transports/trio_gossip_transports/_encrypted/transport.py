"""Sealed datagrams and streams over any other transport: :class:`EncryptedTransport`."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, Literal

import attrs
import trio

from trio_gossip._model.failures import DialFailure
from trio_gossip._util.exports import exported_from
from trio_gossip._util.throttle import LogThrottle
from trio_gossip.transport import DialError, Packet, Refused, Transport, abort_stream, nothing
from trio_gossip_transports._encrypted.sealing.base import Trouble
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import label_header
from trio_gossip_transports._encrypted.sealing.memberlist_streams import MemberlistStreamSealer
from trio_gossip_transports._encrypted.sealing.native import NativeSealer
from trio_gossip_transports._encrypted.sealing.streams import (
    NewKeyringError,
    SealedStreamError,
    StreamSealer,
)
from trio_gossip_transports._encrypted.stream import EncryptedStream
from trio_gossip_transports._keyring.key import Key
from trio_gossip_transports._keyring.keyring import Keyring, KeyringError
from trio_gossip_transports._keyring.store import KeyringStore

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from trio.abc import Stream

    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._encrypted.sealing.base import PacketSealer

LABEL_BYTES_MAX: Final = 255
"""Longest label, as in memberlist. A longer one raises :exc:`ValueError`."""

DRAIN_BATCHES_MAX: Final = 8
"""Batches without a valid packet after which one read gives up, so that a flood cannot stall it."""

PACKET_LIMIT_MIN: Final = 64
"""What the transport below must take in a packet at least: the handshake needs 51 bytes. Less
raises :exc:`ValueError`."""

TROUBLE_SECONDS: Final = 60.0
"""A kind of trouble with peers is logged once in so many seconds; the rest is counted."""

_NO_DROPS: Final = frozenset(
    {"hello_sent", "reset", "notice", "handshake_given_up", "senders_admitted"}
    | {"senders_forgotten", "newcomers_forgotten", "receivers_forgotten"}
)
"""Counters of a sealer that tell of handshakes and peers, and of no datagram that was lost."""

_log = logging.getLogger("trio_gossip_transports.encrypted")


@exported_from("trio_gossip_transports")
@attrs.frozen
class EncryptedStatistics:
    """What an :class:`EncryptedTransport` did.

    Attributes:
        packets: what became of datagrams, by reason: ``replayed``, ``forged``, ``unsealed``,
            ``unknown_key``, ``unknown_token`` and more; good ones are not counted here.
        streams: streams that failed, by what was wrong with the peer.
        inner: statistics of the transport below.
    """

    packets: Mapping[str, int]
    streams: Mapping[str, int]
    inner: object

    @property
    def packets_dropped(self) -> Mapping[str, int]:
        """Those of ``packets`` that were not sent or not taken."""
        return {kind: count for kind, count in self.packets.items() if kind not in _NO_DROPS}


@exported_from("trio_gossip_transports")
class EncryptedTransport(Transport[EncryptedStatistics]):
    """Encrypts and authenticates all packets and streams with the keys of a keyring.

    Both the name of the format and the label must be the same in the whole cluster. It owns the
    transport below: closing this one closes that one.

    Args:
        inner: any transport.
        keyring: may be changed at any time; what follows uses the new keys. None encrypts nothing
            and only prefixes the label, which needs ``sealing="memberlist"``.
        label: separates clusters that share a key. At most 255 bytes; bound into every packet and
            stream. Never sent by ``"native"``; in the clear before each packet in the other format.
        sealing: ``"native"``: sessions, keys of each sender, replay windows. ``"memberlist"``: its
            encryption version 1, for clusters that speak its wire. That has no protection against
            replays, no end marks on streams, and a limit of 2**32 messages of the whole cluster for
            each key. A peer with another key or label is answered on streams only. Unencrypted
            traffic bears the label too.
        accept_plain: also accept unencrypted traffic; use it while you roll out encryption.
        send_plain: send unencrypted; the first step of such a rollout.

    Raises:
        ValueError: the label is too long, there is no such format, or the transport below has no
            room for the overhead in a packet.
    """

    def __init__(
        self,
        inner: Transport,
        keyring: Keyring | None,
        label: bytes = b"",
        sealing: Literal["native", "memberlist"] = "native",
        *,
        accept_plain: bool = False,
        send_plain: bool = False,
    ) -> None:
        self._has_keys = keyring is not None
        if keyring is None and label and sealing == "memberlist":
            keyring = Keyring([Key.generate()])  # which nobody else has
            accept_plain = send_plain = True
        if not isinstance(keyring, Keyring):
            raise TypeError(f"keys come in a Keyring, not in {type(keyring).__name__}")
        if len(label) > LABEL_BYTES_MAX:
            raise ValueError(f"a label of {len(label)} bytes; at most {LABEL_BYTES_MAX}")
        if sealing not in ("native", "memberlist"):
            raise ValueError(f"there is no sealed format {sealing!r}")
        self.accept_plain = accept_plain
        self.send_plain = send_plain
        self._inner = inner
        self._keyring = keyring
        self._store = KeyringStore(keyring, self._key_fault)
        self._label = label
        self._is_native = sealing == "native"
        self._sealer: PacketSealer = (
            NativeSealer(keyring, label) if self._is_native else MemberlistSealer(keyring, label)
        )
        # Before what is plain, too: memberlist looks at the label whether it seals or not.
        self._plain_header = b"" if self._is_native else label_header(label)
        if inner.packet_limit < max(PACKET_LIMIT_MIN, self._sealer.overhead + 1):
            raise ValueError(f"packets of {inner.packet_limit} bytes have no room for encryption")
        self._stream_counts: dict[str, int] = {}
        self._throttle = LogThrottle(TROUBLE_SECONDS)
        self._is_closed = False

    @property
    def local_address(self) -> Address:
        """That of the transport below."""
        return self._inner.local_address

    @property
    def advertise_address(self) -> Address:
        """That of the transport below."""
        return self._inner.advertise_address

    def address_for(self, peers: Sequence[Address], *, keep: bool) -> Address:
        """That of the transport below."""
        return self._inner.address_for(peers, keep=keep)

    @property
    def packet_limit(self) -> int:
        """35 bytes less than the transport below takes; 29 and the label with ``memberlist``."""
        return self._inner.packet_limit - self._sealer.overhead

    @property
    def keyring(self) -> KeyringStore | None:
        """The keys that :attr:`.Cluster.keys` changes; None without keys."""
        return self._store if self._has_keys else None

    def _key_fault(self) -> str:
        """Keys must not travel in the clear, nor may just anybody send some."""
        if self.send_plain or self.accept_plain:
            return "it still sends or accepts unencrypted data"
        return ""

    @property
    def is_protected(self) -> bool:
        """Whether all traffic must be encrypted now, or the transport below protects it."""
        return not (self.accept_plain or self.send_plain) or self._inner.is_protected

    # -- datagrams ----------------------------------------------------------------------

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        """Encrypt and send one datagram; at first contact it waits for a round trip."""
        if len(data) > self.packet_limit:
            raise ValueError(f"a packet of {len(data)} bytes; the limit is {self.packet_limit}")
        if self._is_closed:  # the transport below would not hear of a packet that has to wait
            raise trio.ClosedResourceError
        if self.send_plain:
            self._inner.send_packet(self._plain_header + data, address, peer_name)
            return
        for sealed, to in self._sealer.seal(data, address, trio.current_time()):
            self._inner.send_packet(sealed, to, peer_name)

    async def receive_packets(self) -> list[Packet]:
        """Wait for a datagram that is correctly encrypted."""
        while True:
            received = await self._inner.receive_packets()
            if not received:
                return received  # there are refusals
            packets = self._opened(received)
            # Nothing but junk: look on without a turn of the event loop. Each of those has other
            # work in it, and what a flood does not let us read in time the kernel drops.
            packets = packets or self.receive_packets_nowait()
            if packets:
                return packets

    def receive_packets_nowait(self) -> list[Packet]:
        """What is there now; see :meth:`Transport.receive_packets_nowait`."""
        for _ in range(DRAIN_BATCHES_MAX):
            batch = self._inner.receive_packets_nowait()
            packets = self._opened(batch)
            if packets or not batch:
                return packets
        return []

    def _opened(self, packets: list[Packet]) -> list[Packet]:
        now = trio.current_time()
        opened: list[Packet] = []
        sealer = self._sealer
        for data, source in packets:
            good, outgoing, trouble = sealer.open(data, source, now)
            if trouble is not None:
                if trouble is Trouble.UNSEALED and self.accept_plain:
                    sealer.counts["unsealed"] -= 1  # it was none that is no good
                    opened.append(Packet(data.removeprefix(self._plain_header), source))
                    continue
                self._tell(str(source), trouble, now)
            opened += [Packet(each, source) for each in good]
            for answer, to in outgoing:
                self._inner.send_packet(answer, to)
        return opened

    def refusals_nowait(self) -> list[Refused]:
        """Those of the transport below."""
        return self._inner.refusals_nowait()

    # -- streams ------------------------------------------------------------------------

    async def open_stream(self, address: Address, peer_name: str | None = None) -> Stream:
        """Open a stream and shake hands; see :meth:`Transport.open_stream`.

        Raises:
            DialError: the peer has other keys or another label, or does not encrypt.
            OSError: the transport below could not open it.
        """
        return await self.dial(address, peer_name, nothing)

    async def dial(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> Stream:
        """As :meth:`open_stream`; tells when the transport below has its stream."""
        if self.send_plain:
            return await self._open_plain(address, peer_name, connected)
        ring = self._keyring.snapshot
        try:
            return await self._open_sealed(address, peer_name, connected)
        except NewKeyringError as error:
            # What was given to a ring that has changed since is no news: it may come from before a
            # rotation, or from a peer that has the key that was just removed, and held the answer
            # back.
            if self._keyring.snapshot is ring:
                self._take_over(error, address)
        try:
            return await self._open_sealed(address, peer_name, nothing)  # it was told before
        except NewKeyringError as error:
            raise DialError(DialFailure.HANDSHAKE, f"{address} {error}, again") from error

    def _take_over(self, error: NewKeyringError, address: Address) -> None:
        try:
            self._keyring.replace(error.keys)
        except KeyringError as fault:
            raise DialError(DialFailure.HANDSHAKE, f"{address} {error}: {fault}") from None
        _log.warning("%s gave this node the keys of the cluster: it had been away", address)

    async def _open_plain(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> Stream:
        stream = await self._inner.dial(address, peer_name, connected)
        try:
            if self._plain_header:
                await stream.send_all(self._plain_header)
        except trio.BrokenResourceError as error:
            await trio.aclose_forcefully(stream)
            raise DialError(DialFailure.RESET, f"{address} closed the stream at once") from error
        except BaseException:
            await abort_stream(stream)  # given up: a probe that waited in vain, more often than not
            raise
        return stream

    async def _open_sealed(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> EncryptedStream:
        inner = await self._inner.dial(address, peer_name, connected)
        stream = self._sealed(inner, str(address), accepted=False)
        try:
            await stream.do_handshake()
        except NewKeyringError:
            await trio.aclose_forcefully(stream)
            raise
        except SealedStreamError as error:
            await trio.aclose_forcefully(stream)
            raise DialError(DialFailure.HANDSHAKE, f"{address} {error}") from error
        except trio.BrokenResourceError as error:
            await trio.aclose_forcefully(stream)
            raise DialError(DialFailure.RESET, f"{address}: {error}") from error
        except BaseException:
            await abort_stream(stream)  # given up: a probe that waited in vain, more often than not
            raise
        return stream

    async def accept_stream(self) -> tuple[Stream, Address]:
        """Accept a stream; it shakes hands when it is first read or written."""
        inner, source = await self._inner.accept_stream()
        return self._sealed(inner, str(source), accepted=True), source

    def _sealed(self, inner: Stream, peer: str, *, accepted: bool) -> EncryptedStream:
        def troubled(error: SealedStreamError) -> None:
            self._stream_counts[str(error)] = self._stream_counts.get(str(error), 0) + 1
            self._tell(peer, str(error), trio.current_time())

        def takes_plain() -> bool:
            return accepted and self.accept_plain

        sealer: StreamSealer | MemberlistStreamSealer
        if self._is_native:
            sealer = StreamSealer(self._keyring, self._label, accepted=accepted)
        else:
            sealer = MemberlistStreamSealer(
                self._keyring, self._label, accepted=accepted, takes_plain=takes_plain()
            )
        return EncryptedStream(inner, sealer, takes_plain=takes_plain, troubled=troubled)

    # -- the rest -----------------------------------------------------------------------

    def _tell(self, peer: str, trouble: str, now: float) -> None:
        """One line for a person, now and then."""
        if self._throttle.admits(trouble, now):
            _log.warning("%s %s", peer, trouble)

    async def resolve(self, address: Address) -> list[Address]:
        """As the transport below does."""
        return await self._inner.resolve(address)

    def statistics(self) -> EncryptedStatistics:
        """What was dropped, and why."""
        return EncryptedStatistics(
            dict(self._sealer.counts), dict(self._stream_counts), self._inner.statistics()
        )

    async def aclose(self) -> None:
        """Close the transport below."""
        self._is_closed = True
        await self._inner.aclose()
