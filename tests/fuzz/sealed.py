"""Fuzz targets for encrypted datagrams and streams in both formats, from a peer with the key.

Unauthenticated input never gets past the AES-GCM tag check. Most steps therefore encrypt the
fuzzer's bytes as a member would, with a known key and boot id, and only some send raw bytes.
"""

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.fuzz.plain import packet
from tests.fuzz.steps import Entropy, read_steps, timed
from trio_gossip._model.addresses import Address
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import label_header
from trio_gossip_transports._encrypted.sealing.memberlist_streams import (
    FRAME,
    MemberlistStreamSealer,
    PlainStreamError,
)
from trio_gossip_transports._encrypted.sealing.memberlist_streams import (
    FRAME_BYTES_MAX as MEMBERLIST_BYTES_MAX,
)
from trio_gossip_transports._encrypted.sealing.native import (
    BODY_BYTES,
    DATA,
    HELLO,
    RESET,
    WELCOME,
    NativeSealer,
)
from trio_gossip_transports._encrypted.sealing.streams import (
    RECORD_BYTES_MAX,
    NewKeyringError,
    SealedStreamError,
    StreamPhase,
    StreamSealer,
)
from trio_gossip_transports._keyring.key import Key
from trio_gossip_transports._keyring.keyring import Keyring, KeyringError

KEYS = [Key(bytes([number]) * size) for number, size in ((1, 32), (2, 16), (3, 24))]
US, PEER = Address("10.0.0.1", 1), Address("10.0.0.2", 1)
LABEL = b"fuzz"
_KINDS = (HELLO, WELCOME, RESET, DATA)


class NativeWorld:
    """A receiver under test, and a peer with an established session and a known boot id."""

    def __init__(self):
        self.now = 10.0
        self.ring = Keyring(KEYS[:2], grace=0.0)
        self.us = NativeSealer(self.ring, LABEL, entropy=Entropy(1))
        self.peer = NativeSealer(Keyring(KEYS[:2]), LABEL, entropy=Entropy(2))
        self.opened = set()
        self.datagrams = []
        self.deliver(self.peer, self.us, self.peer.seal(b"first", US, self.now), PEER, 0)
        assert self.opened, "the session was not established"

    def arrive(self, data):
        """Deliver a datagram from the peer's address and return the decrypted packets."""
        self.datagrams.append(data)
        found = timed(self.us.open, data, PEER, self.now)
        self._check(data, found)
        self.deliver(self.us, self.peer, found.outgoing, US, 0)
        return found.packets

    def deliver(self, source, target, outgoing, address, depth):
        """Deliver datagrams and their replies, and check that the exchange terminates."""
        assert depth < 8, "the exchange of replies does not terminate"
        for data, _ in outgoing:
            found = timed(target.open, data, address, self.now)
            if target is self.us:
                self.datagrams.append(data)
                self._check(data, found)
            back = PEER if address is US else US
            self.deliver(target, source, found.outgoing, back, depth + 1)

    def _check(self, data, found):
        if found.packets:
            assert data not in self.opened, "a replayed datagram was accepted"
            self.opened.add(data)
            for each in found.packets:
                packet(each)

    def authentic(self, kind, token, number, body):
        """Return an arbitrary message in the native format with a valid authentication tag."""
        purpose = b"packet" if kind == DATA else b"handshake"
        boot = self.peer._boot if kind == DATA else token
        header = bytes((kind,)) + KEYS[0].id + token + number
        bound = header + (boot if kind == DATA else b"") + LABEL
        cipher = AESGCM(KEYS[0].derive(purpose + boot))
        return header + cipher.encrypt(bytes(6) + number, body, bound)

    def change_keys(self, how, which):
        """Install, use or remove a key on the receiver under test."""
        change = (self.ring.install, self.ring.use, self.ring.remove)[how % 3]
        try:
            change(KEYS[which % 3])
        except KeyringError:
            """The keyring does not allow this change in its current state."""


def native_packets(data):
    """Fuzz native datagrams. The lowest three bits of an op select the action."""
    world = NativeWorld()
    for op, chunk in read_steps(data):
        what, which = op & 7, op >> 3
        if what == 0:  # raw bytes; no reply may be longer than the input
            found = timed(world.us.open, chunk, PEER, world.now)
            assert not found.packets
            assert sum(len(each) for each, _ in found.outgoing) <= len(chunk)
        elif what == 1:  # a packet from a correct member
            world.deliver(world.peer, world.us, world.peer.seal(chunk, US, world.now), PEER, 0)
        elif what == 2:  # a handshake message with arbitrary content and length
            body = chunk[14:] if which & 4 else chunk[14:30].ljust(BODY_BYTES, b"\0")
            boot = chunk[:8].ljust(8, b"\0") if which & 8 else world.peer._boot
            number = chunk[8:14].ljust(6, b"\0")
            assert not world.arrive(world.authentic(_KINDS[which % 3], boot, number, body))
        elif what == 3:  # a packet with an arbitrary token and counter
            tokens = [*world.us._senders.proven, chunk[:8].ljust(8, b"\0")]
            number = chunk[8:14].ljust(6, b"\0")
            token = tokens[which % len(tokens)]
            world.arrive(world.authentic(DATA, token, number, chunk[14:]))
        elif what == 4:  # a replayed datagram
            old = world.datagrams[which % len(world.datagrams)]
            was = old in world.opened
            assert not (world.arrive(old) and was)
        elif what == 5:  # a valid packet with one byte altered
            for sealed, _ in world.peer.seal(b"altered", US, world.now):
                at = int.from_bytes(chunk[:1], "big") % len(sealed)
                bits = (chunk[1] if len(chunk) > 1 else 0) or 1
                altered = sealed[:at] + bytes((sealed[at] ^ bits,)) + sealed[at + 1 :]
                assert not world.arrive(altered)
        elif what == 6:  # send, either to the peer or to an address that never replies
            to = PEER if which & 1 else Address("10.0.0.9", 1 + which)
            outgoing = world.us.seal(chunk, to, world.now)
            if to is PEER:
                world.deliver(world.us, world.peer, outgoing, US, 0)
        else:
            world.now += which / 4
            if chunk:
                world.change_keys(chunk[0], chunk[0] >> 4)
    assert len(world.us._senders) <= len(world.datagrams)


def memberlist_packets(data):
    """Fuzz memberlist datagrams: versions, labels, padding, keys and raw bytes."""
    sealer = MemberlistSealer(Keyring(KEYS[:2]), LABEL, entropy=Entropy(1))
    own = label_header(LABEL)
    for op, chunk in read_steps(data):
        what, which = op & 3, op >> 2
        if what == 0:
            datagram, expected = chunk, None
        else:
            version = which & 3
            header = own if what != 3 else label_header(chunk[13:20])
            nonce, body = chunk[:12].ljust(12, b"\0"), chunk[12:]
            key = KEYS[which >> 2 & 3] if which >> 2 & 3 < 3 else KEYS[0]
            bound = LABEL if what == 1 else header[2:]
            sealed = AESGCM(key.secret).encrypt(nonce, body, bound)
            datagram = header + bytes((version,)) + nonce + sealed
            is_good = version == 1 and header == own and bound == LABEL and key in KEYS[:2]
            expected = [body] if is_good else None
        found = timed(sealer.open, datagram, PEER, 0.0)
        assert not found.outgoing, "the memberlist sealer must not send replies"
        assert found.packets == expected if expected is not None else len(found.packets) <= 1
        if what == 0:
            assert not found.packets
        for each in found.packets:
            packet(each)
    [(again, _)] = sealer.seal(data, US, 0.0)
    assert sealer.open(again, PEER, 0.0).packets == [data]


# -- streams ---------------------------------------------------------------------------------------


class Reader:
    """The stream end under test, followed by the frame decoder that an engine would use."""

    def __init__(self, sealer):
        self.sealer = sealer
        self.error = None
        self._decoder = NativeCodec().stream_decoder(accepted=True)

    def feed(self, data):
        """Feed bytes from the peer.

        ``SealedStreamError`` is caught and must be permanent. Any other exception propagates.
        """
        try:
            content = timed(self.sealer.feed_untrusted, data)
        except SealedStreamError as error:
            self._record_error(error)
            return b""
        assert self.error is None, "the stream accepted data after an error"
        try:
            self._decoder.feed_untrusted(content)
        except DecodeError:
            """A member with a valid key can still send malformed frames."""
        return content

    def _record_error(self, error):
        assert "\n" not in str(error)
        assert self.error is None or str(self.error) == str(error), "the error must not change"
        assert not isinstance(error, NewKeyringError) or error.keys
        self.error = error


def _retired_ring():
    """Return a keyring whose removed key still authenticates members that missed the rotation."""
    ring = Keyring([KEYS[1], KEYS[0]], clock=lambda: 0.0)
    ring.remove(KEYS[0], grace=None)
    return ring


class NativePair:
    """A native stream whose peer the fuzzer controls, configured by the input's first byte.

    Bit 0: the end under test accepted the stream. Bit 1: the peer uses a removed key. Bit 2: the
    peer has a different label.
    """

    def __init__(self, how):
        accepted = bool(how & 1)
        ring, theirs = Keyring(KEYS[:2]), Keyring(KEYS[:2])
        if how & 2:
            ring, theirs = _retired_ring(), Keyring([KEYS[0]])
            if not accepted:
                ring, theirs = theirs, ring
        label = b"other" if how & 4 else LABEL
        self.us = Reader(StreamSealer(ring, LABEL, accepted=accepted, entropy=Entropy(1)))
        self.peer = StreamSealer(theirs, label, accepted=not accepted, entropy=Entropy(2))

    def shake_hands(self):
        """Exchange handshake bytes until neither end has anything left to send."""
        for _ in range(6):
            ours, self.us.sealer.outgoing = self.us.sealer.outgoing, b""
            theirs, self.peer.outgoing = self.peer.outgoing, b""
            if not ours and not theirs:
                return
            if ours:
                try:
                    self.peer.feed_untrusted(ours)
                except SealedStreamError:
                    """The peer aborts, but the bytes that it has already sent still arrive."""
            if theirs:
                self.us.feed(theirs)
        raise AssertionError("the handshake does not terminate")


def native_streams(data):
    """Fuzz the records of a native stream. The lowest three bits of an op select the action."""
    pair = NativePair(data[0] if data else 0)
    us = pair.us
    for op, chunk in read_steps(data[1:]):
        what = op & 7
        if what == 0:
            us.feed(chunk)
            continue
        if what != 7:
            pair.shake_hands()
        theirs = pair.peer._ours
        if theirs is None:
            us.feed(chunk)
        elif what == 1:  # a record of any kind, including invalid kinds
            if chunk:
                us.feed(theirs.seal(chunk[:1], chunk[1:]))
            else:
                head = (16).to_bytes(4, "big")
                nonce, theirs._number = theirs._number.to_bytes(12), theirs._number + 1
                bound = theirs._mark + nonce + head
                us.feed(head + theirs._cipher.encrypt(nonce, b"", bound))
        elif what == 2:  # content, in two chunks
            sealed = theirs.seal(b"\0", chunk)
            at = len(sealed) * (op >> 3) // 32
            takes_no_data = us.sealer.phase in (StreamPhase.ENDED, StreamPhase.AWAITING_PROOF)
            fine = us.error is None and not takes_no_data
            content = us.feed(sealed[:at]) + us.feed(sealed[at:])
            if fine and us.error is None:
                assert content in (chunk, b""), "decryption changed the content"
        elif what == 3:  # end of stream
            is_between = not us.sealer._buffer  # no partial record is buffered
            us.feed(theirs.seal(b"\1", b""))
            assert us.error or us.sealer.ended or not is_between
        elif what == 4:  # a record with one byte altered
            sealed = bytearray(theirs.seal(b"\0", b"content"))
            sealed[(op >> 3) % len(sealed)] ^= chunk[0] if chunk and chunk[0] else 1
            us.feed(bytes(sealed))
        elif what == 5:  # a duplicated record
            sealed = theirs.seal(b"\0", chunk)
            us.feed(sealed)
            assert not us.feed(sealed)
        elif what == 6:  # the end under test writes
            if us.sealer.can_seal:
                us.sealer.seal(chunk)
        else:
            us.feed(chunk)
    assert len(us.sealer._buffer) <= RECORD_BYTES_MAX + 64


def memberlist_streams(data):
    """Fuzz memberlist stream frames.

    In the first byte, bit 0 makes the stream inbound and bit 1 allows plaintext.
    """
    how = data[0] if data else 0
    accepted = bool(how & 1)
    sealer = MemberlistStreamSealer(
        Keyring(KEYS[:2]), LABEL, accepted=accepted, accepts_plain=bool(how & 2), entropy=Entropy(1)
    )
    us = Reader(sealer)
    if accepted and how & 4:
        us.feed(label_header(LABEL))
    for op, chunk in read_steps(data[1:]):
        what, which = op & 3, op >> 2
        if what == 0:
            sealed = chunk
        else:
            nonce, body = chunk[:12].ljust(12, b"\0"), chunk[12:]
            length = 29 + len(body) + (which >> 4 if what == 2 else 0)
            head = bytes((FRAME,)) + length.to_bytes(4, "big")
            cipher = AESGCM(KEYS[which % 3].secret)
            version = bytes((which >> 2 & 3,))
            sealed = head + version + nonce + cipher.encrypt(nonce, body, head + LABEL)
        if what == 3:
            us.feed(sealed[: len(sealed) // 2])
            sealed = sealed[len(sealed) // 2 :]
        us.feed(sealed)
        if isinstance(us.error, PlainStreamError):
            return  # the rest of the stream bypasses the sealer
        if sealer.buffered > 300:  # past the label, the frame stays within what it would reserve
            assert sealer.buffered < 5 + sealer.announced <= MEMBERLIST_BYTES_MAX + 64
        if sealer.can_seal and which & 1:
            sealer.seal(chunk)
    assert len(sealer._buffer) <= MEMBERLIST_BYTES_MAX + 64
