"""The replicas of one member, without an engine or a network. The test plays the peers."""

import math
from types import SimpleNamespace
from typing import NamedTuple

import attrs
import trio
from trio.testing import wait_all_tasks_blocked

from tests.clocks import START
from tests.runtime.feature_host import FeatureHost, ScriptedEngine
from tests.runtime.replicas.deployment import NEVER, Process
from trio_gossip import Address, Member, MemberState
from trio_gossip._runtime.replicas.peers import Peers
from trio_gossip._runtime.replicas.program import Program, run_here
from trio_gossip._runtime.replicas.registry import Replicas
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.snapshots import Snapshots
from trio_gossip._runtime.store.table import Batch
from trio_gossip.services._replicas.saving import Save
from trio_gossip.services._replicas.wire import (
    Status,
    Verb,
    decode_request,
    decode_response,
    digest_of,
    encode,
)
from trio_gossip.testing.kit.disk import MemoryFile

NAME = "words"
FAILURE = encode(Status.FAILED, b"KeyError: oops")
PATIENCE = 20
"""Seconds after which a wait for the store is reported."""


def snapshot_of(*words):
    return Process("", words).snapshot()


class Call(NamedTuple):
    """A request to a peer, and its seconds since ``START``."""

    peer: str
    verb: Verb
    body: bytes
    at: float


class Peer(Process):
    """A peer that follows the protocol, unless the test says otherwise.

    Attributes:
        responses: The bytes or the exception for each verb that gets no ordinary response.
        delays: The seconds that the response to a verb takes.
    """

    def __init__(self, name, words, status):
        super().__init__(name, words)
        self.status = status
        self.responses = {}
        self.delays = {}

    async def respond(self, verb, body):
        await trio.sleep(self.delays.get(verb, 0))
        if verb in self.responses:
            if isinstance(self.responses[verb], Exception):
                raise self.responses[verb]
            return self.responses[verb]
        if verb in (Verb.PUSH, Verb.REPAIR, Verb.HAND_OVER):
            self.merge(body)
        elif body and body != digest_of(self.snapshot()):
            return encode(Status.DIFFERS, self.snapshot() if verb is Verb.PULL else b"")
        return encode(self.status)


class Engine(ScriptedEngine):
    """An engine whose ``peers`` include those that have gone."""

    def members(self, *, all):  # noqa: A002 - the engine's name
        return [member for member in super().members() if all or member.is_active]


class Client:
    """An RPC client that records its calls, and passes them to scripted peers."""

    def __init__(self):
        self.peers = {}
        self.calls = []
        self.reads = 0

    async def ask(self, member, _handler, request):
        verb, body = decode_request(request)
        self.calls.append(Call(member.name, verb, body, trio.current_time() - START))
        return await self.peers[member.name].respond(verb, body)

    def reads_from(self, _peer):
        return self.reads


class Hub:
    """A hub that is also its only subscription."""

    def __init__(self):
        self.published = []
        self.is_closed = False
        self._sender, self._receiver = trio.open_memory_channel(math.inf)

    def publish(self, topic, _payload):
        self.published.append(topic)

    def subscribe(self, *_, gaps):
        return self

    def close(self):
        self.is_closed = True

    async def deliver(self, *items):
        for item in items:
            self._sender.send_nowait(item)
        await wait_all_tasks_blocked()

    def __aiter__(self):
        return self

    async def __anext__(self):
        """Return an item that has arrived without letting other tasks run, as a real one may."""
        arrived = self._pop_arrived(1)
        return arrived[0] if arrived else await self._receiver.receive()

    def _pop_arrived(self, limit):
        count = min(limit, self._receiver.statistics().current_buffer_used)
        return [self._receiver.receive_nowait() for _ in range(count)]


class Drain:
    """A drain with at most one output, whose ``count``, ``flush`` and ``risk`` it exposes."""

    def __init__(self):
        self.has_begun = False
        self.is_final = False
        self.is_working = False
        self.count = self.flush = self.risk = None
        self._listeners = []

    def add_listener(self, listener):
        self._listeners.append(listener)

    def add_cutter(self, _cut):
        pass

    def add_output(self, _kind, count, flush, describe_risk):
        self.count = count
        self.flush = flush
        self.risk = describe_risk

    def set_closed(self, is_closed):
        self.has_begun = is_closed
        for listener in self._listeners:
            listener(is_closed)

    async def finish(self):
        """Begin the drain if it has not begun, and make its last flush."""
        if not self.has_begun:
            self.set_closed(True)
        self.is_working = False
        with trio.fail_after(60):
            await self.flush()


class Store:
    """A store in memory, which stands in for its keeper too.

    Attributes:
        transactions: How many transactions have begun.
        error: What each transaction raises, or None.
    """

    def __init__(self):
        self.replicas = []
        self.is_locked = False
        self.error = None
        self.transactions = 0
        self.location = MemoryFile("gossip.db", self._on_transaction)
        self.file = StoreFile(self.location, "", {})
        self.file.write(Batch([], []))

    def _on_transaction(self):
        self.transactions += 1
        if self.error is not None:
            raise self.error
        return self.is_locked

    def open_snapshots(self, name=NAME, *, on_delay=lambda _: None, member="me"):
        return Snapshots(self.file, name, member, PATIENCE, on_delay)

    async def save(self, snapshot, *replaced, member="stranger", expected=None):
        """Save a snapshot in place of others, as another process does."""
        save = Save(snapshot, digest_of(snapshot), frozenset(map(digest_of, replaced)))
        return await self.open_snapshots(member=member).put(save, expected)

    async def saved(self):
        _, snapshots = await self.open_snapshots().read(frozenset())
        return set(snapshots.values())


class Holder(FeatureHost):
    """The member ``me``, whose program has a set of words.

    Attributes:
        ranking: The active members in order of rank. Each new peer comes last.
        topics: What each warning is rate-limited by.
    """

    def __init__(self, nursery, **settings):
        super().__init__(nursery, **{"push_pull_interval": NEVER} | settings)
        self.engine = Engine("10.0.0.1")
        self.readiness = SimpleNamespace(cause=None)
        self.ranking = ["me"]
        self.topics = []
        self.process = Process("me")
        self.client = Client()
        self.hub = Hub()
        self.drain = Drain()
        self.replicator = None
        self._handlers = {}
        ranked = SimpleNamespace(names=self.ranking, owners=lambda _, count: self.ranking[:count])
        ownership = SimpleNamespace(ranking=lambda _: ranked)
        self.server = SimpleNamespace(readiness=self.readiness, is_closed=False, add=self._add)
        topics = SimpleNamespace(load=lambda: self.hub)
        self.peers = Peers(self, ownership, self.client, NAME)
        self.replicas = Replicas(
            self, ownership, topics, self.drain, client=self.client, server=self.server
        )

    def _add(self, name, handler, _concurrency):
        assert name not in self._handlers
        self._handlers[name] = handler

    def remark(self, remark, error=None):
        super().remark(remark)
        self.topics.append(remark.topic)

    def add(self, name, *words, status=Status.HOLDING):
        """Add a peer, without an event."""
        self.engine.peers[name] = Member(name, Address(name, 1), MemberState.ALIVE, 1, life=1)
        self.ranking.append(name)
        self.client.peers[name] = Peer(name, words, status)
        return self.client.peers[name]

    def change(self, name, event=None, **fields):
        """Change a peer's entry, and report that with a kind of event, if one is given."""
        member = self.engine.peers[name] = attrs.evolve(self.engine.peers[name], **fields)
        if member.is_active and name not in self.ranking:
            self.ranking.append(name)
        if not member.is_active and name in self.ranking:
            self.ranking.remove(name)
        if event is not None:
            self.replicas.member_changed(event(member))

    async def start(self, seconds=60, *, is_required=True, store=None, run=run_here):
        program = Program(self, NAME, self.process.snapshot, self.process.merge, run)
        self.replicator = await self.replicas.start(
            program, seconds, is_required=is_required, store=store
        )

    async def hold(self, *peers, store=None):
        """Load an empty state that all peers hold, and forget the calls of the first repair."""
        added = [self.add(name) for name in peers]
        await self.start(store=store)
        await trio.sleep(1.5)
        self.client.calls.clear()
        return added

    async def keep_loading(self, store=None):
        """Start a replica that cannot load, because the member is not ready."""
        self.readiness.cause = "joining"
        await self.start(0.125, is_required=False, store=store)
        self.remarks.clear()

    async def serve(self, verb, body=b"", sender="a"):
        """Return the status and the body of the response to a peer's request."""
        (handler,) = self._handlers.values()
        payload = encode(verb, body) if isinstance(verb, Verb) else verb
        return decode_response(await handler(SimpleNamespace(sender=sender, payload=payload)))

    def sent(self):
        """Return the peer and the verb of each call that has asked for more than a status."""
        return [call[:2] for call in self.client.calls if call.verb is not Verb.STATUS]

    def times_of(self, verb):
        return [call.at for call in self.client.calls if call.verb is verb]
