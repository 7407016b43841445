"""One real member on a network in memory, among peers that the test scripts.

The member has the real driver, engine and features. A peer has none of them::

    me = await ScriptedCluster.start(nursery, floor_stalled=4)
    b = await me.meet("b", tags={"role": "db"})
    b.dials = [refuse, accept]
    ...  # use me.cluster or me.features
    await b.streams[-1].send(frame)
    b.fail()

The network has no latency, so ``wait_all_tasks_blocked`` lets everything arrive. Run the test in
virtual time. The member starts no probes, lifelines or periodic push/pulls unless its settings ask
for them (``scan_interval=1`` for probes), so a peer's state changes only by the test's claims and
by the timers that those start.
"""

import logging
from collections import Counter

import attrs
import trio
from trio.testing import wait_all_tasks_blocked

from tests.drivers import driver_of
from tests.runtime.raw_streams import CODEC, encoded, frames_in
from trio_gossip import Address, Config, Member, MemberState, serve_cluster
from trio_gossip._model.addresses import PORT_DEFAULT
from trio_gossip._model.tags import pack_tags
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.wall_clock import HOST_CLOCK, VIRTUAL_WALL
from trio_gossip.codec import messages
from trio_gossip.codec._services import FEATURES_SHIFT, RELEASE, RELEASE_SHIFT, STATE_SERVICE
from trio_gossip.engine._anti_entropy.tables import TableSender
from trio_gossip.engine.membership._records import claim_of
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus, encode_status
from trio_gossip.services._state.wait import FIRST_POLL_SECONDS
from trio_gossip.transport import TransportWrapper
from trio_gossip_transports import MemoryNetwork

LIFE = int(1e6 * VIRTUAL_WALL)
"""The life of the member. A peer with a lower one is older."""

_NEVER = 1e6
_QUIET = {
    "ring_interval": None,
    "scan_interval": _NEVER,
    "lifelines": 0,
    "push_pull_interval": _NEVER,
    "rejoin_interval": _NEVER,
}
_NO_STATE = encode_status(PeerStatus(frozenset(Scope), CatchUpPhase.SETTLED))


async def accept():
    """Let a dial succeed."""


async def refuse():
    """Let a dial find the port closed."""
    raise ConnectionRefusedError


hang = trio.sleep_forever


class FarEnd:
    """A peer's end of a stream.

    Attributes:
        stream: The stream itself.
        opening: The first frame, whichever side has sent it.
        received: The bytes that ``read`` has got, without the opening.
        is_closed: Whether ``read`` has seen the member close or reset the stream.
    """

    def __init__(self, stream, opening):
        self.stream = stream
        self.opening = opening
        self.received = b""
        self.is_closed = False
        self._readers = trio.lowlevel.ParkingLot()

    @property
    def frames(self):
        return frames_in(self.received)

    async def read(self):
        """Collect all that the member sends."""
        try:
            async for data in self.stream:
                self.received += data
                self._readers.unpark_all()
        except trio.ClosedResourceError:  # the test has closed this end
            return
        except trio.BrokenResourceError:
            pass
        self.is_closed = True

    async def wait_for_data(self):
        """Wait until ``read`` has got further bytes."""
        await self._readers.park()

    async def send(self, *frames):
        """Send frames, and wait for the member's reaction."""
        await self.stream.send_all(encoded(frames))
        await wait_all_tasks_blocked()

    async def hang_up(self):
        """End this direction of the stream, and wait for the member's reaction."""
        await self.stream.send_eof()
        await wait_all_tasks_blocked()


class ScriptedPeer:
    """A peer. Each of its claims reaches the engine in a packet, before the method returns.

    Attributes:
        member: What the peer announces. ``ScriptedCluster.engine`` has the member's view of it.
        is_silent: Whether it ignores pings, leave messages and the engine's own streams. Otherwise
            it responds as a member without any state.
        pings: All pings that have arrived.
        dials: The fates of the features' next dials: ``accept``, ``refuse``, ``hang``, or another
            async function, which raises or returns to accept. It may return the member's stream.
            The last one is repeated.
        dialled: The number of those dials so far.
        streams: The far end of each stream that the member has opened for a service or a message.
        serve: The async function that gets each of those in a task of its own.
    """

    def __init__(self, me, member):
        self.member = member
        self.is_silent = False
        self.pings = []
        self.dials = [accept]
        self.dialled = 0
        self.streams = []
        self.serve = FarEnd.read
        self._me = me
        self._is_gone = False
        self._listen()

    @property
    def name(self):
        return self.member.name

    @property
    def _responds(self):
        return not (self.is_silent or self._is_gone)

    def send(self, *packet):
        """Pass a packet with some messages to the engine."""
        data = CODEC.pack([CODEC.encode(message) for message in packet])
        self._me.driver.turn(self._me.engine.receive_packet, data, self._transport.local_address)

    def announce(self, **changes):
        """Claim to be alive at the next incarnation: a refutation, a return or an update.

        ``changes`` are fields of ``Member``, ``tags`` or ``capabilities``. A process that has
        failed within a minute of joining is back only after a ping, so wait for the tasks to block.
        """
        self.member = _changed(self.member, incarnation=self.member.incarnation + 1, **changes)
        self._is_gone = False
        self.send(claim_of(self.member))

    async def move(self, host):
        """Take another address, and say so in a push/pull from the old one. Streams stay open."""
        stream = await self._transport.open_stream(self._me.engine.local.address)
        address = Address(host, PORT_DEFAULT)
        self.member = _changed(
            self.member, incarnation=self.member.incarnation + 1, address=address
        )
        self._listen()
        await FarEnd(stream, None).send(*self._table())

    def restart(self, **changes):
        """Announce a new process. The streams of the old one stay open."""
        self.announce(life=self.member.life + 1, **changes)

    def suspect(self, accuser="accuser", evidence=0):
        """Be suspected by another member. Without a refutation, a silent peer fails in time."""
        self.send(messages.Suspect(self.member.incarnation, self.name, accuser, int(evidence)))

    def fail(self, accuser="accuser"):
        """Be declared failed, and be silent until the next announcement."""
        self._is_gone = True
        self.send(messages.Dead(self.member.incarnation, self.name, accuser))

    def leave(self):
        self.fail(accuser=self.name)

    def streams_of(self, service):
        """Return those of ``streams`` that are for one service."""
        return [far for far in self.streams if getattr(far.opening, "service", None) == service]

    async def open(self, service, payload=b"", *, reads=True):
        """Open a stream to one of the member's services, and wait for its reaction."""
        stream = await self._transport.open_stream(self._me.engine.local.address)
        opening = messages.ServiceRequest(self.name, self._me.config.name, service, payload)
        far = FarEnd(stream, opening)
        if reads:
            self._me.nursery.start_soon(far.read)
        await far.send(opening)
        return far

    def acknowledge(self, message):
        """Send the ack for a ping or a leave message, which arrives once the test waits."""
        data = CODEC.pack([CODEC.encode(messages.Ack(message.sequence))])
        self._transport.send_packet(data, self._me.engine.local.address)

    def receive(self, message):
        """Handle a message from the member."""
        if isinstance(message, messages.Ping):
            self.pings.append(message)
        if isinstance(message, messages.Ping | messages.Leave) and self._responds:
            self.acknowledge(message)

    def _listen(self):
        address = self.member.address
        self._transport = self._me.network.transport(address.host, address.port)
        self._me.nursery.start_soon(self._accept_streams, self._transport)

    async def _accept_streams(self, transport):
        while True:
            stream, _ = await transport.accept_stream()
            self._me.nursery.start_soon(self._serve_stream, stream)

    async def _serve_stream(self, stream):
        try:
            header = await stream.receive_some(4)
            opening = frames_in(header + await stream.receive_some(int.from_bytes(header) or 1))
            if not opening:
                return
            far = FarEnd(stream, opening[0])
            response = self._response_for_engine(far.opening)
            if response is not None and self._responds:
                await stream.send_all(encoded(response))
        except trio.BrokenResourceError:  # the member has given up on the stream
            return
        if response is None:
            self.streams.append(far)
            await self.serve(far)

    def _response_for_engine(self, opening):
        match opening:
            case messages.StreamPing():
                return [messages.StreamAck(opening.sequence)]
            case messages.LineOpen():
                return [messages.LineHeld()]
            case messages.SyncOpen():
                return self._table(opening.mode)
            case messages.ServiceRequest() if opening.service == STATE_SERVICE:
                return [messages.ServiceAnswer(_NO_STATE)]
        return None

    def _table(self, mode=0):
        opening = messages.SyncOpen(self.name, self.member.address, False, mode)
        return TableSender(opening, [self.member], 1, b"", _NO_STATE).next_frames()


def _changed(member, *, tags=None, capabilities=None, **fields):
    if tags is not None:
        fields["meta"] = pack_tags(tags)
    if capabilities is not None:
        release = RELEASE << RELEASE_SHIFT if capabilities else 0  # a bare engine tells none
        fields["features"], low_bits = divmod(capabilities | release, 1 << FEATURES_SHIFT)
        versions = bytearray(member.versions)
        versions[1] = versions[1] & 0x0F | low_bits
        fields["versions"] = bytes(versions)
    return attrs.evolve(member, **fields)


class _Transport(TransportWrapper):
    """The member's transport, which lets the peers see its packets and decide its dials."""

    def __init__(self, inner, peers):
        super().__init__(inner)
        self._peers = peers

    def send_packet(self, data, address, peer_name=None):
        peer = self._peers.get(peer_name)
        if peer is None or peer.member.address != address:
            return
        for message in CODEC.unpack_untrusted(data):
            peer.receive(message)

    async def dial(self, address, peer_name, connected):
        """Open a stream for the engine."""
        return await self.inner.dial(address, peer_name, connected)

    async def open_stream(self, address, peer_name=None):
        """Open a stream for a feature."""
        if peer := self._peers.get(peer_name):
            peer.dialled += 1
            fate = peer.dials.pop(0) if len(peer.dials) > 1 else peer.dials[0]
            await trio.lowlevel.checkpoint()
            if (stream := await fate()) is not None:
                return stream
        return await self.inner.open_stream(address, peer_name)


class _Warnings(logging.Handler):
    def __init__(self, texts):
        super().__init__(logging.WARNING)
        self._texts = texts

    def emit(self, record):
        self._texts.append(record.getMessage())


class ScriptedCluster:
    """The real member, and its peers by name.

    Attributes:
        cluster, driver, engine, features, config: The parts of the member.
        network: The ``MemoryNetwork``.
        warnings: The texts of the library's warnings and errors, as throttled as in a log.
    """

    def __init__(self, nursery):
        self.nursery = nursery
        self.network = MemoryNetwork(latency=0)
        self.peers = {}
        self.warnings = []
        self._scope = trio.CancelScope()

    @classmethod
    async def start(
        cls,
        nursery,
        name="me",
        *,
        host="10.0.0.1",
        port=PORT_DEFAULT,
        store=None,
        wrap=None,
        **settings,
    ):
        """Start a member without peers. Its wall clock starts at ``VIRTUAL_WALL``.

        ``wrap`` gets the transport in memory, and returns the one to use instead.
        """
        me = cls(nursery)
        me.config = Config.lan(name=name, **({"seed": 0} | _QUIET | settings))
        inner = me.network.transport(host, port)
        transport = _Transport(inner if wrap is None else wrap(inner), me.peers)
        me.cluster = await nursery.start(me._run, transport, store)
        me.driver = driver_of(me.cluster)
        me.engine = me.driver.engine
        me.features = me.driver.features
        me._first_entry = me.engine.local
        return me

    async def _run(self, transport, store, *, task_status):
        now = trio.lowlevel.current_clock().current_time
        began = now()
        HOST_CLOCK.set(lambda: VIRTUAL_WALL + (now() - began))
        handler = _Warnings(self.warnings)
        logging.getLogger("trio_gossip").addHandler(handler)
        try:
            with self._scope:
                await serve_cluster(self.config, transport, store=store, task_status=task_status)
        finally:
            logging.getLogger("trio_gossip").removeHandler(handler)

    async def stop(self):
        """Stop the member without a drain."""
        self._scope.cancel()
        await wait_all_tasks_blocked()

    @property
    def counters(self):
        """A snapshot of the member's counters, with 0 for those that it lacks."""
        return Counter(self.engine.statistics().counters)

    def feature(self, kind):
        """Return the member's feature of a class, for those that ``features`` does not name."""
        (found,) = (each for each in self.driver.features if isinstance(each, kind))
        return found

    def add(self, name, *, host=None, port=PORT_DEFAULT, life=LIFE + 1, **changes):
        """Let a new peer announce itself. ``changes`` are as for ``ScriptedPeer.announce``.

        By default, its host is named after it, and it has the capabilities of a new member.
        """
        own = self._first_entry
        address = Address(host or f"host-{name}", port)
        entry = Member(
            name, address, MemberState.ALIVE, 0, b"", own.versions, life=life, features=own.features
        )
        peer = ScriptedPeer(self, entry)
        self.peers[name] = peer
        peer.announce(**changes)
        return peer

    async def meet(self, name, **options):
        """Add a peer, and wait until the member is sure that the peer has no state for it."""
        peer = self.add(name, **options)
        while Hold.STATE in self.features.readiness:
            await trio.sleep(FIRST_POLL_SECONDS)
            await wait_all_tasks_blocked()
        return peer
