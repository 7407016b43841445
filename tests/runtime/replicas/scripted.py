"""A real member with one replica. The test plays its peers."""

from functools import partial
from typing import NamedTuple

import trio
from trio.testing import wait_all_tasks_blocked

from tests.clocks import START
from tests.runtime.replicas.deployment import Process
from tests.runtime.scripted_calls import call, serve_calls
from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.replicas.program import run_here
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.snapshots import Snapshots
from trio_gossip._runtime.store.table import Batch
from trio_gossip.services._replicas.saving import Save
from trio_gossip.services._replicas.wire import (
    Status,
    Verb,
    announcement_topic,
    decode_request,
    decode_response,
    digest_of,
    encode,
    wire_name,
)
from trio_gossip.testing.kit.disk import MemoryFile

NAME = "sets"
"""A name for which the members rank in this order: top, me, a, b, c."""

NEWS = announcement_topic(NAME)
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
        node: Its ``ScriptedPeer``, which makes the claims.
        responses: The bytes or the ``Failure`` for each verb that gets no ordinary response.
        delays: The seconds that the response to a verb takes.
    """

    def __init__(self, node, words, status, calls):
        super().__init__(node.name, words)
        self.node = node
        self.status = status
        self.responses = {}
        self.delays = {}
        self._calls = calls
        node.serve = partial(serve_calls, self._respond)

    async def _respond(self, request):
        verb, body = decode_request(request.payload)
        self._calls.append(Call(self.name, verb, body, trio.current_time() - START))
        await trio.sleep(self.delays.get(verb, 0))
        if verb in self.responses:
            return self.responses[verb]
        if verb in (Verb.PUSH, Verb.REPAIR, Verb.HAND_OVER):
            self.merge(body)
        elif body and body != digest_of(self.snapshot()):
            return encode(Status.DIFFERS, self.snapshot() if verb is Verb.PULL else b"")
        return encode(self.status)


class Store:
    """A file in memory, which other processes use too.

    Attributes:
        transactions: How many transactions the replica's saver has begun.
        error: What each transaction raises, or None.
    """

    def __init__(self):
        self.is_locked = False
        self.error = None
        self.transactions = 0
        self.location = MemoryFile("gossip.db", self._on_transaction)
        self.file = StoreFile(self.location, "", {})
        self.file.write(Batch([], []))

    def _on_transaction(self):
        if trio.lowlevel.in_trio_task() and trio.lowlevel.current_task().name.endswith("Saver.run"):
            self.transactions += 1
        if self.error is not None:
            raise self.error
        return self.is_locked

    def open_snapshots(self, member="me"):
        return Snapshots(self.file, NAME, member, PATIENCE, lambda _: None)

    async def save(self, snapshot, *replaced, member="stranger", expected=None):
        """Save a snapshot in place of others, as another process does."""
        save = Save(snapshot, digest_of(snapshot), frozenset(map(digest_of, replaced)))
        return await self.open_snapshots(member=member).put(save, expected)

    async def saved(self):
        _, snapshots = await self.open_snapshots().read(frozenset())
        return set(snapshots.values())


class Holder(ScriptedCluster):
    """The member ``me``, whose program has a set of words.

    Attributes:
        calls: The requests that its peers have received.
        work: The amount of accepted work, for which a drain waits.
    """

    def __init__(self, nursery):
        super().__init__(nursery)
        self.process = Process("me")
        self.replicator = None
        self.calls = []
        self.work = 0

    @property
    def failures(self):
        """The counters of the replica's and the store's failures."""
        names = "replica_delta_failed", "replica_exchange_failed", "store_failed"
        return {name: count for name, count in self.counters.items() if name in names}

    def add_peer(self, name, *words, status=Status.HOLDING):
        """Add a peer that serves only calls."""
        return Peer(self.add(name, capabilities=0), words, status, self.calls)

    def set_unready(self, cause):
        self.features.readiness.set(Hold.JOINING, cause)

    async def replicate(self, seconds=60, *, is_required=True, run=run_here):
        functions = self.process.snapshot, self.process.merge
        self.replicator = await self.cluster._replicate(
            NAME, *functions, run, seconds=seconds, required=is_required, save=None
        )

    async def hold(self, *peers):
        """Load an empty state that all peers hold, and forget the calls of the first repair."""
        added = [self.add_peer(name) for name in peers]
        await self.replicate()
        await trio.sleep(1.5)
        self.calls.clear()
        return added

    async def keep_loading(self):
        """Start a replica that cannot load, because the member is not ready."""
        self.set_unready("joining")
        await self.replicate(0.125, is_required=False)
        self.warnings.clear()

    async def begin_drain(self):
        """Begin a drain that waits in its first stage until ``end_work``."""
        self.work = 1
        self.features.draining.add_intake("work", lambda: self.work)
        self.nursery.start_soon(self.features.draining.drain)
        await wait_all_tasks_blocked()

    def end_work(self):
        self.work = 0
        self.features.draining.wake()

    async def drain(self):
        """Begin a drain if none has begun, and wait for its end."""
        self.end_work()
        await self.features.draining.drain()

    def listen(self):
        """Return a list that gets an entry for each announcement from now on."""

        async def collect(messages):
            async for message in messages:
                announced.append(message.topic)

        announced = []
        self.nursery.start_soon(collect, self.cluster.subscribe(NEWS))
        return announced

    async def serve(self, verb, body=b"", sender="a"):
        """Return the status and the body of the response to a peer's request."""
        payload = encode(verb, body) if isinstance(verb, Verb) else verb
        response = await call(self, sender, wire_name(NAME), payload)
        await wait_all_tasks_blocked()
        return decode_response(response)

    def sent(self):
        """Return the peer and the verb of each call that has asked for more than a status."""
        return [call[:2] for call in self.calls if call.verb is not Verb.STATUS]

    def times_of(self, verb):
        return [call.at for call in self.calls if call.verb is verb]
