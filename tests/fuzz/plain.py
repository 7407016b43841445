"""Fuzz targets for unencrypted input.

They cover a whole engine and the parsers for packets, frames, addresses, key files and the control
socket.
"""

import os
import random
import tempfile

from tests.fuzz.steps import read_steps, timed
from trio_gossip._control.wire import FRAME_BYTES_MAX as CONTROL_BYTES_MAX
from trio_gossip._control.wire import ControlWireError, Frames, rows_of, tree_from
from trio_gossip._model.addresses import Address, parse_address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.config.validation import MEMBERLIST_MESSAGE_BYTES as GO_BYTES_MAX
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._beacon import Beacon, Kinship, parse_response_untrusted, respond_untrusted
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec._memberlist.codec import PACKET_PARTS_MAX
from trio_gossip.codec._memberlist.streams import VALUE_BYTES_MAX, StreamReader
from trio_gossip.codec._native.frames import FRAME_BYTES_MAX, FRAMES_PER_FEED_MAX, frame_header
from trio_gossip.codec.messages import Alive, MessageOpen, SyncEnd, Unknown
from trio_gossip.engine import (
    CloseExchange,
    Complete,
    Deliver,
    Engine,
    OpenExchange,
    SendFrame,
    SendPacket,
)
from trio_gossip_transports._keyring.keyring import KEYS_MAX, Keyring, KeyringError

CODEC = NativeCodec()
GO_CODEC = MemberlistCodec("me", 300)
GO_CODEC.keep_states(64)  # as with a replica; a longer state is skipped, as without one
START = 100.0
MEMBERS_MAX = 8
PACKET_LIMIT = 1400
TURNS_MAX = 200
ADDRESSES = [Address(f"10.0.0.{number}", 7946) for number in range(1, 5)]
ME, A, B, STRANGER = ADDRESSES
PAUSES = (0.0, 0.2, 2.0, 40.0)

_CONFIG = Config.lan(
    name="me", members_max=MEMBERS_MAX, broadcast_queue_max=16, message_bytes_max=4096
)
_KNOWN = CODEC.pack(
    [CODEC.encode(Alive(1, n, at, b"", VERSIONS_DEFAULT, "")) for n, at in (("a", A), ("b", B))]
)


def packet(data):
    """Parse a packet, which must yield messages that can be re-encoded or a ``DecodeError``."""
    try:
        messages = timed(CODEC.unpack_untrusted, data)
    except DecodeError:
        return
    again = CODEC.pack([CODEC.encode(each) for each in messages if type(each) is not Unknown])
    if all(type(each) is not Unknown for each in messages):
        assert CODEC.unpack_untrusted(again) == messages


def frames(data):
    """Decode a stream in chunks. An even op wraps its chunk in a frame."""
    decoder = CODEC.stream_decoder(accepted=True)
    is_dead = False
    for op, chunk in read_steps(data):
        if op % 2 == 0:
            chunk = frame_header(len(chunk)) + chunk
        try:
            found = timed(decoder.feed_untrusted, chunk)
        except DecodeError:
            is_dead = True
            assert decoder.buffered == 0
            continue
        assert not is_dead, "a decoder accepted input after an error"
        assert len(found) <= FRAMES_PER_FEED_MAX
        assert decoder.buffered <= FRAME_BYTES_MAX + 4
        for frame in found:
            again = CODEC.stream_decoder(accepted=True).feed_untrusted(CODEC.encode_frame(frame))
            assert again == [frame]


def go_members(data):
    """Decode memberlist's wire format, both as packets and as chunks of a stream."""
    # A member without a replica skips the application's state, and one with a replica keeps it.
    decoders = GO_CODEC.stream_decoder(accepted=True), StreamReader("me", state_max=GO_BYTES_MAX)
    for op, chunk in read_steps(data):
        decoder = decoders[op >> 1 & 1]
        try:
            if op % 2 == 0:
                messages = timed(GO_CODEC.unpack_untrusted, chunk)
                assert len(messages) <= PACKET_PARTS_MAX
            else:
                frames = timed(decoder.feed_untrusted, chunk)
                while decoder.is_behind:
                    frames += timed(decoder.feed_untrusted, b"")
                for frame in frames:  # nothing is kept that the budget has not been told of
                    if isinstance(frame, SyncEnd):
                        assert len(frame.state) == decoder.announced <= GO_BYTES_MAX
                    elif isinstance(frame, MessageOpen):
                        assert frame.size == decoder.announced
        except DecodeError:
            continue
        assert decoder.buffered <= 2 * VALUE_BYTES_MAX


def address(data):
    """Parse an address, and check that it survives formatting and parsing again."""
    text = data.decode("utf-8", "surrogateescape")
    try:
        found = timed(parse_address, text)
    except ValueError as error:
        problem = error
    else:
        assert 0 <= found.port <= 65535
        assert parse_address(str(found)) == found
        return
    assert type(problem) is ValueError
    assert "\n" not in str(problem)


def beacons(data):
    """Read a datagram as a beacon query and as a response. A reply must not amplify a query."""
    nonce = data[4:12]
    timed(parse_response_untrusted, data, nonce)
    own = Beacon(Kinship.SAME, True, b"token-01", 5000)
    response = timed(respond_untrusted, data, b"shop", (b"", b""), own)
    if response is not None:
        assert len(response) <= len(data)
        assert parse_response_untrusted(response, nonce) is not None
        assert respond_untrusted(response, b"shop", (b"", b""), own) is None


def _make_key_file():
    if hasattr(os, "memfd_create"):  # Linux: an in-memory file, freed on process exit
        descriptor = os.memfd_create("fuzz")
        os.fchmod(descriptor, 0o600)
        return descriptor, f"/proc/self/fd/{descriptor}"
    return tempfile.mkstemp(prefix="trio-gossip-fuzz-")


_key_file = []


def key_file(data):
    """Parse a key file, which must yield a keyring or a one-line error that leaks no content."""
    if not _key_file:
        _key_file.append(_make_key_file())
    descriptor, path = _key_file[0]
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, data, 0)
    try:
        ring = timed(Keyring.load, path)
    except KeyringError as error:
        message = str(error).replace(path, "")
        assert "\n" not in message
        assert "codec" not in message, "Python's decoding error would leak bytes of the file"
        for line in data.split():
            assert len(line) < 16 or line.decode("latin-1") not in message
        return
    assert 1 <= len(ring.list()) <= KEYS_MAX
    for key in ring.list():
        assert key.text not in repr(ring)


class Life:
    """An engine called ``me`` that knows two members, with a minimal driver for its outputs."""

    def __init__(self, *services):
        self.now = START
        self.frames = []
        self.results = set()
        self.opened = []
        self.closed = set()
        self.sent_to = {}
        self.engine = Engine(
            _CONFIG,
            ME,
            rng=random.Random(1),
            packet_limit=PACKET_LIMIT,
            incarnation=10,
            services=services,
        )
        self.perform(self.engine.start(now=self.now))
        self.perform(self.engine.receive_packet(_KNOWN, A, now=self.now))

    def perform(self, outputs):
        """Handle outputs as a driver would, but only those that feed back into the engine."""
        engine = self.engine
        queue = list(outputs)
        for _ in range(TURNS_MAX):
            if not queue:
                return
            output = queue.pop(0)
            if isinstance(output, SendPacket):
                assert len(output.data) <= PACKET_LIMIT
                CODEC.unpack_untrusted(output.data)
                sent = self.sent_to.get(output.address, 0)
                self.sent_to[output.address] = sent + len(output.data)
            elif isinstance(output, OpenExchange):
                self.opened.append(output.exchange)
            elif isinstance(output, SendFrame):
                self.frames.append(output.data)
                if output.more:
                    queue += engine.exchange_writable(output.exchange, now=self.now)
            elif isinstance(output, Deliver):
                queue += engine.exchange_delivered(output.exchange, now=self.now)
            elif isinstance(output, CloseExchange):
                self.closed.add(output.exchange)
            elif isinstance(output, Complete):
                assert output.token not in self.results, "a command completed twice"
                self.results.add(output.token)
        raise AssertionError("one input kept the engine busy without end")

    def wait(self, seconds):
        """Advance time, running the turns that a driver would run, up to ``TURNS_MAX``."""
        end = self.now + seconds
        for _ in range(TURNS_MAX):
            due = self.engine.next_deadline
            if due > end:
                break
            self.now = max(self.now, due)
            self.perform(timed(self.engine.handle_timeout, now=self.now))
        self.now = max(self.now, end)

    def check(self):
        """Assert the invariants that hold after any input."""
        statistics = self.engine.statistics()
        assert statistics.members <= MEMBERS_MAX
        assert statistics.user_queue <= 16
        assert self.engine.local.incarnation <= 2**62


def engine_packets(data):
    """Feed the engine packets from members and unknown peers, with pauses between them.

    The op selects the sender (2 bits), the delay since the previous packet (2 bits), and whether
    the chunk is a whole packet or one message in a packet (1 bit).
    """
    life = Life()
    for op, chunk in read_steps(data):
        source = ADDRESSES[op & 3]
        if op & 16:
            chunk = b"\x82\x01" + chunk
        life.wait(PAUSES[op >> 2 & 3])
        is_stranger = source not in [each.address for each in life.engine.members(all=True)]
        before = life.sent_to.get(source, 0)
        life.perform(timed(life.engine.receive_packet, chunk, source, now=life.now))
        is_stranger &= source not in [each.address for each in life.engine.members(all=True)]
        if is_stranger:
            assert life.sent_to.get(source, 0) - before <= len(chunk), (
                "an unknown peer received more bytes than it sent"
            )
    life.check()


def _feed_stream(life, exchange, steps):
    """Feed data, closes and pauses to one stream. Input after the close must be harmless too.

    The op selects whether the chunk is a frame body (1 bit), the delay before it (2 bits), and
    whether the stream then breaks (all remaining bits set).
    """
    for op, chunk in read_steps(steps):
        if op & 1 == 0:
            chunk = frame_header(len(chunk)) + chunk
        life.wait(PAUSES[op >> 1 & 3])
        life.perform(timed(life.engine.exchange_received, exchange, chunk, now=life.now))
        if op >> 3 == 31:
            failure = DialFailure.RESET
            life.perform(life.engine.exchange_failed(exchange, failure, now=life.now))
    life.check()


def engine_accepted(data):
    """Fuzz an inbound stream. If the first byte is odd, the peer has an authenticated name."""
    life = Life()
    names = ("a",) if data[:1] and data[0] & 1 else ()
    exchange = life.engine.new_exchange()
    life.perform(life.engine.exchange_accepted(exchange, STRANGER, names, now=life.now))
    _feed_stream(life, exchange, data[1:])


def engine_dialled(data):
    """Fuzz an outbound stream for a join (even first byte) or a reliable message (odd)."""
    life = Life()
    if data[:1] and data[0] & 1:
        life.perform(life.engine.send_reliable("a", bytes(100), token=1, now=life.now))
    else:
        life.perform(life.engine.join(STRANGER, token=1, now=life.now))
    exchange = life.opened[-1]
    life.perform(life.engine.exchange_opened(exchange, now=life.now))
    _feed_stream(life, exchange, data[1:])


# -- both ends of the control socket: requests, responses, trees sent as rows ----------


def control(data):
    """Decode control socket data in chunks. An even op wraps its chunk in a frame.

    Decoded frames are also read as the rows of a response. A tree built from those rows must be
    unchanged when it is encoded and decoded again.
    """
    frames = Frames()
    rows = []
    for op, chunk in read_steps(data):
        if op % 2 == 0:
            chunk = len(chunk).to_bytes(4, "big") + chunk
        frames.feed_untrusted(chunk)
        try:
            while (items := timed(frames.next_untrusted)) is not None:
                assert type(items[0]) is int
                rows.append(items[2:])
        except ControlWireError as error:
            problem = str(error)
            break
        assert len(frames._data) <= CONTROL_BYTES_MAX + 4
    else:
        problem = ""
    assert "\n" not in problem
    for few in (rows, *([row] for row in rows)):
        try:
            tree = timed(tree_from, few)
        except ControlWireError:
            continue
        again = tree_from(rows_of(tree))
        assert repr(again) == repr(tree)  # compare as text, because NaN != NaN
