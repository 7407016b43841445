"""Random rotations under calls, streams, topics and expiring writes, beside a locked-out member.

The members promise that a rotation disturbs nothing but the calls that began before ``use``. The
member ``x`` keeps its connections and never gets the new key. After the old key is revoked, it must
receive nothing that is written, and nothing that it writes may arrive.
"""

import itertools
import random
from contextlib import suppress

import attrs
import pytest
import trio

from trio_gossip import (
    Config,
    Gap,
    GossipError,
    MemberFailed,
    MemberSuspected,
    MessageReceived,
    PeerUnreachableError,
    open_cluster,
)
from trio_gossip_transports import EncryptedTransport, Key, Keyring

OLD, NEW = (Key(bytes([number]) * 32) for number in (1, 2))
GRACE = 5.0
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
