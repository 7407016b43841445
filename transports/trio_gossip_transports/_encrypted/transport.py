""":class:`EncryptedTransport`: authenticated encryption over any other transport.

The wire formats are implemented without I/O in ``sealing/``. This module connects them to the inner
transport, and handles the rollout modes, fetching keys after a missed rotation, and logging.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, Literal

import attrs
import trio

from trio_gossip._model.booleans import as_boolean
from trio_gossip._model.failures import DialFailure
from trio_gossip._util.exports import exported_from
from trio_gossip._util.frame_budget import FrameBudget
from trio_gossip._util.logs import get_logger
from trio_gossip._util.throttle import LogThrottle
from trio_gossip.transport import (
    DialError,
    Packet,
    Transport,
    TransportWrapper,
    abort_stream,
    nothing,
)
from trio_gossip_transports._encrypted.large_frames import BUDGET_BYTES, LargeFrameGate
from trio_gossip_transports._encrypted.sealing.base import Trouble
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import label_header
from trio_gossip_transports._encrypted.sealing.memberlist_streams import MemberlistStreamSealer
from trio_gossip_transports._encrypted.sealing.native import NativeSealer
from trio_gossip_transports._encrypted.sealing.streams import (
    OUTLIVED_KEY,
    NewKeyringError,
    SealedStreamError,
    StreamSealer,
)
from trio_gossip_transports._encrypted.stream import EncryptedStream
from trio_gossip_transports._keyring.key import Key
from trio_gossip_transports._keyring.keyring import Keyring, KeyringError
from trio_gossip_transports._keyring.store import KeyringStore

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from trio.abc import Stream

    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._encrypted.sealing.base import PacketSealer

LABEL_BYTES_MAX: Final = 255
"""Maximum label length, as in memberlist. A longer label raises :exc:`ValueError`."""

PACKET_LIMIT_MIN: Final = 64
"""Minimum packet limit of the inner transport; the handshake needs 51 bytes. A lower limit raises
:exc:`ValueError`.
"""

LOG_INTERVAL_SECONDS: Final = 60.0
"""Minimum interval between log lines for the same kind of peer error. The rest are only counted."""

_NO_DROPS: Final = frozenset(
    {"hello_sent", "reset", "notice", "handshake_given_up", "senders_admitted"}
    | {"senders_forgotten", "newcomers_forgotten", "receivers_forgotten"}
)
"""Sealer counters that record handshakes and sessions rather than dropped datagrams."""

_log = get_logger("trio_gossip_transports.encrypted")


@exported_from("trio_gossip_transports")
@attrs.frozen
class EncryptedStatistics:
    """Counters of an :class:`EncryptedTransport`.

    Attributes:
        packets: Dropped datagrams and handshake events, by reason: ``replayed``, ``forged``,
            ``unsealed``, ``unknown_key``, ``unknown_token`` and others. Valid data packets are not
            counted here.
        streams: Failed streams, by a short description of the peer's error.
        inner: The statistics of the inner transport.
    """

    packets: Mapping[str, int]
    streams: Mapping[str, int]
    inner: object

    @property
    def packets_dropped(self) -> Mapping[str, int]:
        """Return the entries of ``packets`` that count dropped datagrams, in either direction."""
        return {kind: count for kind, count in self.packets.items() if kind not in _NO_DROPS}


@exported_from("trio_gossip_transports")
class EncryptedTransport(TransportWrapper[EncryptedStatistics]):
    """A wrapper that encrypts and authenticates all packets and streams with shared keys.

    All members of a cluster must use the same ``sealing`` format and the same ``label``. The
    wrapper owns the inner transport, and closes it when it is closed itself.

    Args:
        inner: The transport to wrap.
        keyring: The keys. Changes to the keyring apply to subsequent traffic. None disables
            encryption and only prefixes the label, which requires a label and
            ``sealing="memberlist"``.
        label: Up to 255 bytes that separate clusters sharing a key. Every packet and stream
            authenticates the label. The native format never sends it; the memberlist format sends
            it unencrypted before each packet.
        sealing: The encryption format. ``"native"`` has sessions, per-sender keys and replay
            protection. ``"memberlist"`` is memberlist's encryption version 1, for clusters that use
            its protocol. That format has no replay protection, does not detect a stream truncated
            between frames, and allows 2**32 messages per key across the whole cluster. It notifies
            a peer of a wrong key or label only on streams, and also puts the label on unencrypted
            traffic.
        accept_plain: Also accept unencrypted traffic. Use this while rolling out encryption.
        send_plain: Send unencrypted traffic. This is the first step of such a rollout.

    Raises:
        ValueError: The label is too long, the format is unknown, or the inner transport's packet
            limit is too small for the encryption overhead.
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
        # A label without keys: all traffic is plain, behind memberlist's label header.
        if keyring is None and label and sealing == "memberlist":
            keyring = Keyring([Key.generate()])  # a placeholder that no peer has
            accept_plain = True
            send_plain = True
        if not isinstance(keyring, Keyring):
            raise TypeError(
                f"keyring must be a Keyring, not {type(keyring).__name__}; pass Keyring([key]), "
                "or Keyring.load(path, autosave=True) for a key file"
            )
        if len(label) > LABEL_BYTES_MAX:
            raise ValueError(f"label has {len(label)} bytes; the limit is {LABEL_BYTES_MAX}")
        if sealing not in ("native", "memberlist"):
            raise ValueError(f"sealing must be 'native' or 'memberlist', not {sealing!r}")
        self.accept_plain = as_boolean("accept_plain", accept_plain)
        self.send_plain = as_boolean("send_plain", send_plain)
        super().__init__(inner)
        self._keyring = keyring
        self._store = KeyringStore(keyring, self._key_fault)
        self._label = label
        if inner.locator is not None:
            # The inner transport has created its locator without knowing of any label.
            inner.locator.get_labels = lambda: (label, b"" if self.send_plain else label)
        self._is_native = sealing == "native"
        self._sealer: PacketSealer = (
            NativeSealer(keyring, label) if self._is_native else MemberlistSealer(keyring, label)
        )
        # Unencrypted traffic needs the label too: memberlist checks it with or without encryption.
        self._plain_header = b"" if self._is_native else label_header(label)
        if inner.packet_limit < max(PACKET_LIMIT_MIN, self._sealer.overhead + 1):
            raise ValueError(
                f"a packet limit of {inner.packet_limit} leaves no room for encryption"
            )
        self._stream_counts = Counter[str]()
        self._budget = FrameBudget(BUDGET_BYTES)
        self._throttle = LogThrottle(LOG_INTERVAL_SECONDS)

    @property
    def packet_limit(self) -> int:
        """Return the inner limit minus 35 bytes, or minus 29 and the label header (memberlist)."""
        return self.inner.packet_limit - self._sealer.overhead

    @property
    def keyring(self) -> KeyringStore | None:
        """Return the key store that :attr:`.Cluster.keys` manages, or None without a keyring."""
        return self._store if self._has_keys else None

    def _key_fault(self) -> str:
        """Return why remote key changes are refused, or an empty string if they are allowed.

        Keys must never be sent unencrypted, or accepted from an unauthenticated peer.
        """
        if self.send_plain or self.accept_plain:
            return "it still sends or accepts unencrypted data"
        return ""

    @property
    def is_protected(self) -> bool:
        """Return whether encryption is currently enforced, or the inner transport is protected."""
        return not (self.accept_plain or self.send_plain) or self.inner.is_protected

    # -- datagrams ----------------------------------------------------------------------

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        """Encrypt and send one datagram. A first packet to a peer is queued for a handshake."""
        if len(data) > self.packet_limit:
            raise ValueError(f"packet has {len(data)} bytes; the limit is {self.packet_limit}")
        if self._is_closed:  # a queued packet never reaches the inner transport's own check
            raise trio.ClosedResourceError
        if self.send_plain:
            self.inner.send_packet(self._plain_header + data, address, peer_name)
            return
        for sealed, to in self._sealer.seal(data, address, trio.current_time()):
            self.inner.send_packet(sealed, to, peer_name)

    def filter_packets(self, packets: list[Packet]) -> list[Packet]:
        """Decrypt a batch, respond to its handshakes, and drop what is not authentic."""
        now = trio.current_time()
        opened: list[Packet] = []
        sealer = self._sealer
        for data, source in packets:
            good, outgoing, trouble = sealer.open(data, source, now)
            if trouble is not None:
                if trouble is Trouble.UNSEALED and self.accept_plain:
                    sealer.counts["unsealed"] -= 1  # accepted, so not a drop
                    opened.append(Packet(data.removeprefix(self._plain_header), source))
                    continue
                self._log_throttled(str(source), trouble, now)
            opened += [Packet(payload, source) for payload in good]
            for answer, to in outgoing:
                self.inner.send_packet(answer, to)
        return opened

    # -- streams ------------------------------------------------------------------------

    async def dial(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> Stream:
        """Open a stream and complete the handshake, calling ``connected`` before it.

        Raises:
            DialError: The peer has different keys or a different label, or does not encrypt.
            OSError: The inner transport could not open the stream.
        """
        if self.send_plain:
            return await self._open_plain(address, peer_name, connected)
        ring = self._keyring.snapshot
        try:
            return await self._open_sealed(address, peer_name, connected)
        except NewKeyringError as error:
            # Ignore the keys if our keyring changed during the dial. They may predate a rotation,
            # or come from a peer that holds the key just removed and delayed its response.
            if self._keyring.snapshot is ring:
                self._adopt_keys(error, address)
        try:
            # `connected` was already called
            return await self._open_sealed(address, peer_name, nothing)
        except NewKeyringError as error:
            raise DialError(DialFailure.HANDSHAKE, f"{address} {error}, again") from error

    def _adopt_keys(self, error: NewKeyringError, address: Address) -> None:
        try:
            self._keyring.replace(error.keys)
        except KeyringError as fault:
            raise DialError(DialFailure.HANDSHAKE, f"{address} {error}: {fault}") from None
        _log.warning("this member missed a key rotation, and got the current keys from %s", address)
        self._store.log_warning()

    async def _open_plain(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> Stream:
        stream = await self.inner.dial(address, peer_name, connected)
        try:
            if self._plain_header:
                await stream.send_all(self._plain_header)
        except trio.BrokenResourceError as error:
            await trio.aclose_forcefully(stream)
            raise DialError(
                DialFailure.RESET, f"{address} closed the stream immediately"
            ) from error
        except BaseException:
            await abort_stream(stream)  # usually cancellation, of a probe that timed out
            raise
        return stream

    async def _open_sealed(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> EncryptedStream:
        inner = await self.inner.dial(address, peer_name, connected)
        stream = self._wrap_stream(inner, str(address), accepted=False)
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
            await abort_stream(stream)  # usually cancellation, of a probe that timed out
            raise
        return stream

    async def accept_stream(self) -> tuple[Stream, Address]:
        """Accept a stream. Its handshake runs on the first read or write."""
        inner, source = await self.inner.accept_stream()
        return self._wrap_stream(inner, str(source), accepted=True), source

    def _wrap_stream(self, inner: Stream, peer: str, *, accepted: bool) -> EncryptedStream:
        def on_error(error: SealedStreamError) -> None:
            if error.reason == OUTLIVED_KEY:
                on_revoked()
                return
            self._stream_counts[error.reason] += 1
            self._log_throttled(peer, str(error), trio.current_time())

        def on_revoked() -> None:
            # No warning: this happens to members too, which then connect with the new key.
            self._stream_counts[OUTLIVED_KEY] += 1
            if self._throttle.admits(OUTLIVED_KEY, trio.current_time()):
                _log.info("closed a stream with %s, because its key has been removed", peer)

        def accepts_plain() -> bool:
            return accepted and self.accept_plain

        sealer: StreamSealer | MemberlistStreamSealer
        gate = None
        if self._is_native:
            sealer = StreamSealer(self._keyring, self._label, accepted=accepted)
        else:
            sealer = MemberlistStreamSealer(
                self._keyring, self._label, accepted=accepted, accepts_plain=accepts_plain()
            )
            if accepted:
                gate = LargeFrameGate(self._budget, sealer, on_error)
        return EncryptedStream(
            inner,
            sealer,
            accepts_plain=accepts_plain,
            on_error=on_error,
            on_revoked=on_revoked,
            gate=gate,
        )

    # -- logging and statistics ---------------------------------------------------------

    def _log_throttled(self, peer: str, trouble: str, now: float) -> None:
        """Log a peer's error, at most once per ``LOG_INTERVAL_SECONDS`` for each kind."""
        if self._throttle.admits(trouble, now):
            _log.warning("%s %s", peer, trouble)

    def statistics(self) -> EncryptedStatistics:
        """Return the counts of dropped packets and failed streams, by reason."""
        return EncryptedStatistics(
            dict(self._sealer.counts), dict(self._stream_counts), self.inner.statistics()
        )
