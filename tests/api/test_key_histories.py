"""Random rotations under calls, streams, topics and expiring writes, beside a locked-out member.

The members promise that a rotation disturbs nothing but the calls that began before ``use``. The
member ``x`` keeps its connections and never gets the new key. After the old key is revoked, it must
receive nothing that is written, and nothing that it writes may arrive.

A second history stops members during rotations, and deploys the others with new key files.
"""

import itertools
import random
from contextlib import aclosing, asynccontextmanager, suppress

import attrs
import pytest
import trio

from trio_gossip import (
    Config,
    Gap,
    GossipError,
    JoinError,
    MemberFailed,
    MemberSuspected,
    MessageReceived,
    PeerUnreachableError,
    open_cluster,
)
from trio_gossip_transports import EncryptedTransport, Key, Keyring

OLD, NEW = (Key(bytes([number]) * 32) for number in (1, 2))
GRACE = 5.0
LONG_GRACE = 3600.0
OUTSIDER = "x"
NEWCOMERS = ("m", "n")


@attrs.define
class Record:
    """What one member has done and seen."""

    written: list = attrs.Factory(list)
    """The numbers of its rounds of traffic."""
    topic: list = attrs.Factory(list)
    messages: list = attrs.Factory(list)
    requests: list = attrs.Factory(list)
    items: list = attrs.Factory(list)
    accused: list = attrs.Factory(list)


class History:
    """A cluster whose members all talk to each other while their key changes."""

    def __init__(self, network, seed):
        self.network = network
        self.rng = random.Random(seed)
        self.names = list("abcd"[: self.rng.randint(2, 4)])
        self.members = {}
        self.rings = {}
        self.records = {}
        self.era = b"public"
        """Goes into every payload, and becomes ``secret`` once all have revoked the old key."""
        self.has_new_key = False
        self.is_over = False

    async def run_member(self, config, transport, task_status):
        async with open_cluster(config, transport) as member:
            task_status.started(member)
            await trio.sleep_forever()

    async def start(self, nursery, name, key):
        self.rings[name] = Keyring([key], grace=GRACE, clock=trio.current_time)
        transport = EncryptedTransport(self.network.transport(name), self.rings[name])
        config = Config.lan(name=name, seed=self.rng.getrandbits(32), drain_timeout=0.5)
        member = await nursery.start(self.run_member, config, transport)
        record = Record()
        self.members[name] = member
        self.records[name] = record

        @member.answers("echo")
        async def echo(question):
            record.requests.append(question.payload)
            await trio.sleep(self.rng.choice([0.0, 0.0, 0.3]))
            return question.payload

        @member.answers("tail")
        async def tail(question):
            while True:
                yield self.payload(name, 0)
                await trio.sleep(1)

        await nursery.start(self.watch_events, member, record)
        await nursery.start(self.read_topic, member, record)
        if name != "a":
            await member.join([self.members["a"].local.address])

    def payload(self, name, number):
        return b"%s %s %d" % (self.era, name.encode(), number)

    async def watch_events(self, member, record, task_status):
        with member.events() as events:
            task_status.started()
            async for event in events:
                if isinstance(event, MessageReceived):
                    record.messages.append(event.payload)
                elif isinstance(event, MemberSuspected | MemberFailed):
                    record.accused.append(event.member.name)

    async def read_topic(self, member, record, task_status):
        with member.subscribe("news", gaps=True) as messages:
            task_status.started()
            async for message in messages:
                record.topic.append(message if isinstance(message, Gap) else message.payload)

    async def read_stream(self, name, peer):
        """Follow a peer's endless stream, and open it again whenever it may fail and does."""
        while True:
            began_with_new_key = self.has_new_key
            try:
                async with self.members[name].stream(peer, "tail", b"") as items:
                    async for item in items:
                        self.records[name].items.append(item)
            except GossipError:
                if OUTSIDER in (name, peer):
                    return
                assert not began_with_new_key

    async def talk(self, name):
        """Send every kind of traffic among the members that rotate."""
        member = self.members[name]
        peers = [peer for peer in self.names if peer != name]
        for number in itertools.count():
            if self.is_over:
                return
            payload = self.payload(name, number)
            member.publish("news", payload)
            self.tokens_of(name).set(f"{name} {number}", payload)
            self.records[name].written.append(number)
            if self.rng.random() < 0.3:
                await self.flush(name)
                for peer in peers:
                    assert self.tokens_of(peer).get(f"{name} {number}") == payload
            began_with_new_key = self.has_new_key
            try:
                if self.rng.random() < 0.5:
                    assert await member.ask(self.rng.choice(peers), "echo", payload) == payload
                else:
                    await member.send_reliable(self.rng.choice(peers), payload)
            except PeerUnreachableError:
                assert not began_with_new_key
            await trio.sleep(self.rng.choice([0.001, 0.1, 0.5]))

    async def flush(self, name):
        """Flush a member's writes, and check that only the outsider holds them up."""
        known = {member.name for member in self.members[name].members()}
        late = set(await self.tokens_of(name).flush(timeout=2))
        if OUTSIDER in late:
            # The wait for the outsider may time out just after a newcomer has appeared.
            late -= set(NEWCOMERS) - known
        assert late <= {OUTSIDER}

    async def talk_past_the_lock(self, name, peer):
        """Send every kind of traffic to or from the outsider, whatever becomes of it."""
        member = self.members[name]
        for number in itertools.count():
            payload = self.payload(name, number)
            if name == OUTSIDER:
                with suppress(GossipError):
                    member.publish("news", payload)
                    self.tokens_of(name).set(f"{name} {number}", payload)
            with suppress(GossipError):
                await member.ask(peer, "echo", payload, timeout=1)
            with suppress(GossipError), trio.move_on_after(1):
                await member.send_reliable(peer, payload)
            await trio.sleep(1)

    def tokens_of(self, name):
        return self.members[name].expiring("tokens", ttl=3600)

    def seen_by(self, name):
        record = self.records[name]
        values = [item.value for item in self.tokens_of(name).items()]
        payloads = [payload for payload in record.topic if not isinstance(payload, Gap)]
        return [*values, *payloads, *record.messages, *record.requests, *record.items]

    async def rotate(self, *, leaked, by_command):
        """Rotate by command, or else each keyring by itself, which leaves the outsider out."""
        rng = self.rng
        keys = self.members[rng.choice(self.names)].keys

        async def on_each_keyring(change):
            for name in rng.sample(self.names, len(self.names)):
                change(self.rings[name])
                await trio.sleep(rng.choice([0.0, 0.002]))

        if by_command:
            await keys.install(NEW)
            await keys.use(NEW)
        else:
            await on_each_keyring(lambda ring: ring.install(NEW))
            await on_each_keyring(lambda ring: ring.use(NEW))
        self.has_new_key = True
        await trio.sleep(rng.choice([0.0, 0.0, 0.05, 1.0]))
        if by_command:
            await keys.remove(OLD, leaked=leaked)
        else:
            await on_each_keyring(lambda ring: ring.remove(OLD, grace=0.0 if leaked else None))
        if not leaked:
            await trio.sleep(GRACE)
        self.era = b"secret"

    async def play(self, *, leaked):
        rng = self.rng
        self.network.set_faults(latency=rng.choice([0.0002, 0.002, 0.02]))
        has_outsider_left = rng.random() < 0.5
        async with trio.open_nursery() as nursery:
            for name in (*self.names, OUTSIDER):
                await self.start(nursery, name, OLD)
            # It is not the kind of absent member that catches up by itself.
            self.rings[OUTSIDER].replace = lambda keys: None
            await trio.sleep(2)

            async with trio.open_nursery() as endless:
                for name, peer in itertools.permutations(self.members, 2):
                    endless.start_soon(self.read_stream, name, peer)
                    if OUTSIDER in (name, peer):
                        endless.start_soon(self.talk_past_the_lock, name, peer)
                async with trio.open_nursery() as talkers:
                    for name in self.names:
                        talkers.start_soon(self.talk, name)
                    await trio.sleep(rng.uniform(1, 3))
                    if has_outsider_left:
                        await self.members[OUTSIDER].leave()
                        await trio.sleep(1)
                    await self.rotate(leaked=leaked, by_command=has_outsider_left)
                    await trio.sleep(3)
                    # Newcomers make the members give up lifelines that have the old key.
                    for name in NEWCOMERS:
                        await self.start(nursery, name, NEW)
                    await trio.sleep(6)
                    self.is_over = True
                await trio.sleep(2)
                endless.cancel_scope.cancel()
            self.check()
            nursery.cancel_scope.cancel()

    def check(self):
        assert self.rings[OUTSIDER].list() == (OLD,)
        seen_outside = self.seen_by(OUTSIDER)
        assert any(payload.startswith(b"public a") for payload in seen_outside)
        leaks = [payload for payload in seen_outside if payload.startswith(b"secret")]
        assert [payload for payload in leaks if not payload.startswith(b"secret x")] == []

        for name in self.names:
            record = self.records[name]
            assert not any(payload.startswith(b"secret x") for payload in self.seen_by(name))
            assert set(record.accused) <= {OUTSIDER}
            assert len(set(record.messages)) == len(record.messages)
            assert any(item.startswith(b"secret") for item in record.items)
            gaps = [gap for gap in record.topic if isinstance(gap, Gap)]
            assert {gap.sender for gap in gaps} <= {OUTSIDER}
            messages = [payload.split() for payload in record.topic if not isinstance(payload, Gap)]
            for writer in self.names:
                written = self.records[writer].written
                numbers = [
                    int(number) for _, sender, number in messages if sender == writer.encode()
                ]
                assert numbers == written
                assert all(self.tokens_of(name).get(f"{writer} {number}") for number in written)


@pytest.mark.history(4, quick=0)
@pytest.mark.parametrize("leaked", [True, False])
async def test_a_rotation_locks_out_the_old_key_and_disturbs_no_member(
    gossip_network, gossip_seed, leaked
):
    await History(gossip_network, gossip_seed).play(leaked=leaked)


class Deployments:
    """A cluster whose members stop, return and get new key files between the steps of rotations.

    At least one member always runs. A member keeps its keyring over a restart, like a key file.
    """

    def __init__(self, network, seed, nursery):
        self.network = network
        self.rng = random.Random(seed)
        self.nursery = nursery
        self.names = list("abcde"[: self.rng.randint(3, 5)])
        self.rings = {name: self.new_file([OLD]) for name in self.names}
        self.running = {}
        self.stops = {}
        self.keys = [OLD]
        """The keys that the operator has installed, with the primary key first."""
        self.removed = []
        self.visitors = (f"visitor-{number}" for number in itertools.count())
        self.incarnations = itertools.count(1000, 1000)
        """They stand for the times of the starts, which would come from the real clock."""

    def new_file(self, keys):
        return Keyring(keys, grace=LONG_GRACE, clock=trio.current_time)

    @asynccontextmanager
    async def open(self, name, ring):
        config = Config.lan(
            name=name,
            seed=self.rng.getrandbits(32),
            incarnation=next(self.incarnations),
            drain_timeout=0.5,
        )
        transport = EncryptedTransport(self.network.transport(name), ring)
        async with aclosing(transport), open_cluster(config, transport) as member:
            yield member

    async def run_member(self, name, task_status):
        stop = trio.Event()
        stopped = trio.Event()
        self.stops[name] = (stop, stopped)
        async with self.open(name, self.rings[name]) as member:
            task_status.started(member)
            await stop.wait()
        stopped.set()

    async def start(self, names):
        """Start members together. They meet each other before they meet the cluster."""
        seeds = [member.local.address for member in self.running.values()]
        members = [await self.nursery.start(self.run_member, name) for name in names]
        for member in members[1:]:
            if self.rings[member.local.name].list() == self.rings[names[0]].list():
                await member.join([members[0].local.address])
        await trio.sleep(self.rng.choice([0.0, 0.5]))
        for member in members if seeds else ():
            await member.join([self.rng.choice(seeds)])
        self.running |= dict(zip(names, members, strict=True))
        await trio.sleep(3)

    async def stop(self, names):
        for name in names:
            stop, stopped = self.stops.pop(name)
            stop.set()
            await stopped.wait()
            del self.running[name]
        await trio.sleep(1)

    def some_but_not_all(self):
        return self.rng.sample(list(self.running), self.rng.randrange(len(self.running)))

    async def deploy(self):
        """Replace all running members in batches, mostly with files that have only the keys."""
        has_new_files = self.rng.random() < 0.8
        waiting = self.rng.sample(list(self.running), len(self.running))
        while waiting and len(self.running) > 1:
            size = self.rng.randrange(1, len(self.running))
            batch = waiting[:size]
            del waiting[:size]
            await self.stop(batch)
            for name in batch if has_new_files else ():
                self.rings[name] = self.new_file(self.keys)
            await self.start(batch)

    async def bring_back(self):
        for name in self.names:
            if name not in self.running:
                await self.start([name])

    async def admits(self, name, key):
        """Return whether a short-lived process with only this key can join a member."""
        async with self.open(next(self.visitors), Keyring([key])) as visitor:
            try:
                await visitor.join([self.running[name].local.address])
            except JoinError:
                return False
            await trio.sleep(1)
        await trio.sleep(1)
        return True

    def operator(self):
        return self.rng.choice(list(self.running.values())).keys

    async def rotate(self, new):
        old = self.keys[0]
        await self.operator().install(new)
        self.keys = [old, new]
        if self.rng.random() < 0.3:
            await self.deploy()
        await self.operator().use(new)
        self.keys = [new, old]

        # Nobody has removed the old key, so a peer that lacks it must not make anybody drop it.
        assert await self.admits(self.rng.choice(list(self.running)), new)
        if self.rng.random() < 0.3:
            restarted = self.some_but_not_all()
            await self.stop(restarted)
            await self.start(restarted)
        await self.check()

        absent = self.some_but_not_all() or [self.rng.choice(self.names)]
        await self.stop(absent)
        await self.operator().remove(old, leaked=self.rng.choice([True, None]))
        self.keys = [new]
        self.removed.append(old)
        for _ in range(self.rng.randint(1, 2)):
            await self.deploy()
        await self.bring_back()
        await self.check()

    async def check(self):
        for name, member in self.running.items():
            assert self.rings[name].list() == tuple(self.keys)
            assert {each.name for each in member.members() if each.is_active} == set(self.names)
        name = self.rng.choice(self.names)
        for key in self.keys[1:]:
            assert await self.admits(name, key)
        for key in self.removed:
            assert not await self.admits(name, key)

    async def play(self):
        self.network.set_faults(latency=self.rng.choice([0.0002, 0.002, 0.02]))
        await self.bring_back()
        for number in range(3):
            if self.removed and self.rng.random() < 0.4:
                await self.rotate(self.removed.pop(self.rng.randrange(len(self.removed))))
            else:
                await self.rotate(Key(bytes([10 + number]) * 32))


@pytest.mark.history(8, quick=0)
async def test_rotations_with_restarts_and_new_files_lock_nobody_out_and_admit_no_removed_key(
    gossip_network, gossip_seed
):
    async with trio.open_nursery() as nursery:
        await Deployments(gossip_network, gossip_seed, nursery).play()
        nursery.cancel_scope.cancel()
