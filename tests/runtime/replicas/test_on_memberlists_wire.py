"""The one replica of a member on memberlist's wire. ``tests/peers`` has it beside Go programs."""

import asyncio
import queue

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.world import until
from trio_gossip import (
    CallTimeoutError,
    LocalProtocolError,
    UnavailableError,
    open_member,
    start_member,
)
from trio_gossip._runtime.replicas import program
from trio_gossip._runtime.replicas.program import Program
from trio_gossip.engine._anti_entropy import push_pull, sessions
from trio_gossip.services._replicas import backlog

pytestmark = pytest.mark.long

GO = {"wire": "memberlist"}
NO_REPAIRS = {**GO, "push_pull_interval": 1e6}
FREQUENT_REPAIRS = {**GO, "push_pull_interval": 5}
NOT_TAKEN = "no other member has taken its state"


class Words:
    """A set of words. As in a Go program, equal states of two members differ in their bytes."""

    def __init__(self, *words):
        self.words = set(words)
        self.merged = []
        self.failing = set()

    def snapshot(self):
        if "snapshot" in self.failing:
            raise ValueError("no snapshot")
        return b" ".join([b"state-of-" + self.name, *sorted(self.words)])

    def merge(self, data):
        if "merge" in self.failing:
            raise ValueError("no merge")
        self.merged.append(data)
        self.words.update(data.split()[1:])

    def add(self, word):
        self.words.add(word)
        self.replica.publish(b"delta " + word)

    async def join(self, member, **options):
        self.name = member.local.name.encode()
        self.replica = await member.replicate(
            "words", snapshot=self.snapshot, merge=self.merge, **options
        )
        return self


class BareWords(Words):
    """A set of words whose snapshot is empty if the set is."""

    def snapshot(self):
        return super().snapshot() if self.words else b""


async def until_all_have(words, *states, within):
    deadline = trio.current_time() + within
    while any(state.words != words for state in states):
        assert trio.current_time() < deadline, [state.words for state in states]
        await trio.sleep(1)


def counters(member):
    return member.statistics().engine.counters


# -- loading ----------------------------------------------------------------------------


async def test_replicate_returns_with_the_latest_state_of_the_only_holder(gossip_network):
    async with gossip_network.clusters("a", "b", "bare1", "bare2", **NO_REPAIRS) as (a, b, *_):
        first = await Words().join(a)
        assert (first.replica.is_loaded, first.replica.loaded_from) == (True, None)
        first.words.add(b"unpublished")
        second = await Words(b"brought").join(b)
        assert second.words == {b"unpublished", b"brought"}
        assert second.replica.loaded_from == "a"
        await trio.sleep(1)
        assert first.words == second.words


async def test_members_that_start_together_all_load(gossip_network):
    async with gossip_network.clusters("a", "b", "c", **NO_REPAIRS) as members:
        states = [Words(member.local.name.encode()) for member in members]
        async with trio.open_nursery() as nursery:
            for state, member in zip(states, members, strict=True):
                nursery.start_soon(state.join, member)
        await trio.sleep(1)
        assert [state.words for state in states] == [{b"a", b"b", b"c"}] * 3


async def test_a_silent_peer_is_not_taken_for_one_without_a_state(gossip_network):
    async with gossip_network.clusters("a", "b", "bare", **GO) as (a, b, _):
        await Words(b"old").join(a)
        with gossip_network.pause("a"), pytest.raises(CallTimeoutError, match="within 2 s"):
            await Words().join(b, timeout=2)
        assert (await Words().join(b)).words == {b"old"}


async def test_a_silent_peer_does_not_keep_a_member_from_another_holder(gossip_network):
    async with gossip_network.clusters("a", "b", "c", "d", **GO) as (a, b, _, _):
        await Words(b"old").join(a)
        with gossip_network.pause("c"), gossip_network.pause("d"):
            assert (await Words().join(b, timeout=3)).words == {b"old"}


async def test_a_member_that_still_loads_ends_no_other_loading(gossip_network):
    async with gossip_network.clusters("a", "b", "c", **GO) as (a, b, c):
        await Words(b"old").join(a)
        with gossip_network.pause("a"):
            second = await Words(b"part").join(b, timeout=0.5, required=False)
            third = await Words().join(c, timeout=1.5, required=False)
            assert not second.replica.is_loaded
            assert not third.replica.is_loaded
        await trio.sleep(5)
        assert second.replica.is_loaded
        assert third.replica.is_loaded
        assert b"old" in second.words & third.words
        # The unpublished word may need a periodic push/pull.
        await until_all_have({b"old", b"part"}, second, third, within=120)


@pytest.mark.parametrize("function", ["snapshot", "merge"])
async def test_replicate_raises_the_programs_error_and_can_be_repeated(gossip_network, function):
    async with gossip_network.clusters("a", "b", **GO) as (a, b):
        await Words(b"old").join(a)
        second = Words()
        second.failing.add(function)
        with pytest.raises(ValueError, match=f"no {function}"):
            await second.join(b)
        second.failing.clear()
        assert (await second.join(b)).words == {b"old"}


async def test_replicate_raises_for_a_state_that_a_peer_has_left_here(gossip_network):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        await Words(b"old").join(a)
        second = Words()
        second.failing.add("merge")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.leave)
            with pytest.raises(ValueError, match="no merge"):
                await second.join(b)


async def test_a_member_that_loads_inherits_from_the_last_holder(gossip_network):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        await Words(b"old").join(a)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.leave)
            assert (await Words().join(b)).words == {b"old"}


async def test_a_state_above_the_limit_is_not_taken_for_none(gossip_network, monkeypatch, caplog):
    async with gossip_network.clusters("a", "b", **GO) as (a, b):
        await Words(b"x" * 200).join(a)
        for module in (push_pull, sessions):
            monkeypatch.setattr(module, "MEMBERLIST_MESSAGE_BYTES", 100)
        with pytest.raises(CallTimeoutError):
            await Words().join(b, timeout=2)
        assert "is not merged: it has 211 bytes, and the limit is 100" in caplog.text


# -- running ----------------------------------------------------------------------------


async def test_a_delta_reaches_every_peer(gossip_network):
    async with gossip_network.clusters("a", "b", "c", "bare", **NO_REPAIRS) as (*members, _):
        states = [await Words().join(member) for member in members]
        words = set()
        for size in (1, 694, 695, 100_000):
            words.add(b"x" * size)
            states[0].add(b"x" * size)
            await trio.sleep(1)
            assert [state.words for state in states] == [words] * 3, size


async def test_a_split_heals_with_the_writes_of_both_sides(gossip_network):
    settings = {**GO, "reap_time": 5, "gossip_to_dead_time": 5}
    async with gossip_network.clusters("a", "b", "c", "d", **settings) as members:
        states = [await Words().join(member) for member in members]
        with gossip_network.partition(["a", "b"], ["c", "d"]):
            states[0].add(b"left")
            states[2].add(b"right" * 500)
            await until(lambda: all(len(member.members()) == 2 for member in members), step=1)
            await trio.sleep(2 * settings["reap_time"])
            assert [state.words for state in states] == [{b"left"}] * 2 + [{b"right" * 500}] * 2
        await until_all_have({b"left", b"right" * 500}, *states, within=180)


async def test_a_state_is_merged_again_only_if_either_side_has_changed(gossip_network, caplog):
    async with gossip_network.clusters("a", "b", **FREQUENT_REPAIRS) as (a, b):
        first = await Words(b"old").join(a)
        second = await Words().join(b)
        await trio.sleep(10)
        second.merged.clear()
        exchanges = counters(b)["sync_done"]
        await trio.sleep(20)
        assert counters(b)["sync_done"] > exchanges
        assert second.merged == []

        first.words.add(b"unpublished")
        await until_all_have({b"old", b"unpublished"}, second, within=10)
        second.words.clear()
        await until_all_have({b"old", b"unpublished"}, second, within=10)
        assert not [record for record in caplog.records if record.levelname == "WARNING"]


async def test_a_push_pull_repairs_what_merge_has_rejected(gossip_network):
    async with gossip_network.clusters("a", "b", **FREQUENT_REPAIRS) as (a, b):
        first = await Words().join(a)
        second = await Words().join(b)
        second.failing.add("merge")
        first.add(b"new")
        await trio.sleep(10)
        assert {"replica_delta_failed", "replica_exchange_failed"} <= counters(b).keys()
        second.failing.clear()
        await until_all_have({b"new"}, second, within=10)


@pytest.mark.parametrize("trouble", ["raises", "hangs"])
async def test_a_holder_without_a_snapshot_takes_joins_but_ends_no_loading(
    gossip_network, monkeypatch, trouble
):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        first = await Words(b"old").join(a)
        snapshot = Program.snapshot

        async def hang_on_a(self):
            if self._host is driver_of(a):
                await trio.sleep_forever()
            return await snapshot(self)

        with monkeypatch.context() as patch:
            if trouble == "raises":
                first.failing.add("snapshot")
            else:
                patch.setattr(Program, "snapshot", hang_on_a)
            with pytest.raises(CallTimeoutError, match="a cannot make a snapshot"):
                await Words().join(b, timeout=8)
            assert await b.join([a.local.address])
        first.failing.clear()


@pytest.mark.parametrize(("size", "dropper"), [(1, "b"), (1000, "a")])
async def test_deltas_beyond_a_queue_are_repaired_at_once(
    gossip_network, monkeypatch, size, dropper
):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        first = await Words().join(a)
        second = await Words().join(b)
        await trio.sleep(1)
        monkeypatch.setattr(backlog, "BACKLOG_ITEMS_MAX", 2)
        for number in range(20):
            first.add(b"%d" % number * size)
        await trio.sleep(1)
        assert counters({"a": a, "b": b}[dropper])["replica_backlog_full"]
        assert second.words == first.words


async def test_a_member_that_is_behind_with_merging_takes_joins(gossip_network, monkeypatch):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        first = await Words().join(a)
        await Words(b"new").join(b)
        await trio.sleep(1)
        driver = driver_of(b)
        with monkeypatch.context() as patch:
            patch.setattr(backlog, "BACKLOG_ITEMS_MAX", 0)
            # Go's join carries the state.
            is_join = property(lambda _: True, lambda *_: None)
            patch.setattr(sessions.StateInitiator, "_joining", is_join, raising=False)
            assert await driver.command(driver.engine.exchange_state, "a") == first.snapshot()
            assert counters(a)["replica_backlog_full"]


async def test_newcomers_at_once_join_through_a_holder_without_a_snapshot(gossip_network):
    addresses = set()

    async def visit(name, seed):
        async with open_member(name, join=[seed], **GO) as member:
            assert member.member("a") is not None
            addresses.add(member.local.address)

    async with gossip_network.clusters("a", **NO_REPAIRS) as (a,):
        first = await Words(b"old").join(a)
        first.failing.add("snapshot")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(visit, "b", a.local.address)
            nursery.start_soon(visit, "c", a.local.address)
        assert len(addresses) == 2
        first.failing.clear()


async def test_a_member_without_a_replica_keeps_no_state(gossip_network):
    async with gossip_network.clusters("a", "bare", **GO) as (a, bare):
        await Words(b"old").join(a)
        driver = driver_of(bare)
        assert await driver.command(driver.engine.exchange_state, "a") == b""


# -- stopping ---------------------------------------------------------------------------


async def test_a_member_that_leaves_hands_its_state_to_a_holder(gossip_network, caplog):
    async with gossip_network.clusters("a", "b", "bare1", "bare2", **NO_REPAIRS) as (a, b, *_):
        first = await Words().join(a)
        second = await Words().join(b)
        second.words.add(b"unpublished")
        await b.leave()
        assert first.words == {b"unpublished"}
        assert NOT_TAKEN not in caplog.text
        with pytest.raises(UnavailableError, match="has left"):
            second.add(b"late")
        await a.leave()
        assert NOT_TAKEN in caplog.text


async def test_members_that_leave_together_hand_over_to_the_one_that_stays(gossip_network, caplog):
    async with gossip_network.clusters(*"abcde", **NO_REPAIRS) as members:
        states = [await Words().join(member) for member in members]
        async with trio.open_nursery() as nursery:
            for state, member in zip(states[1:], members[1:], strict=True):
                state.words.add(state.name)
                nursery.start_soon(member.leave)
        assert states[0].words == {b"b", b"c", b"d", b"e"}
        assert "refused a state" not in caplog.text


async def test_a_peer_with_an_empty_state_is_an_heir(gossip_network, caplog):
    async with gossip_network.clusters("a", "b", "bare", **NO_REPAIRS) as (a, b, _):
        first = await BareWords().join(a)
        second = await BareWords().join(b)
        second.words.add(b"unpublished")
        await b.leave()
        assert first.words == {b"unpublished"}
        assert NOT_TAKEN not in caplog.text


async def test_an_empty_state_needs_no_heir(gossip_network, caplog):
    async with gossip_network.clusters("a", "bare", **NO_REPAIRS) as (a, _):
        await BareWords().join(a)
        await a.leave()
        assert NOT_TAKEN not in caplog.text


async def test_a_hand_over_waits_for_a_busy_heir(gossip_network, monkeypatch, caplog):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        first = await Words().join(a)
        second = await Words().join(b)
        await trio.sleep(1)
        second.words.add(b"unpublished")
        async with trio.open_nursery() as nursery:
            with monkeypatch.context() as patch:
                patch.setattr(backlog, "BACKLOG_ITEMS_MAX", 0)
                nursery.start_soon(b.leave)
                await trio.sleep(1)
        assert first.words == {b"unpublished"}
        assert NOT_TAKEN not in caplog.text


async def test_an_heir_gets_back_what_it_has_dropped(gossip_network, monkeypatch):
    snapshot = Program.snapshot

    async def snapshot_as_in_a_thread(self):
        await trio.sleep(0.01)
        return await snapshot(self)

    monkeypatch.setattr(Program, "snapshot", snapshot_as_in_a_thread)
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        first = await Words().join(a)
        await Words(b"old").join(b)
        await trio.sleep(5)
        first.words.clear()
        await b.leave()
        await trio.sleep(1)
        assert first.words == {b"old"}


async def test_a_member_that_rejoins_takes_states_again(gossip_network):
    async with gossip_network.clusters("a", "b", **NO_REPAIRS) as (a, b):
        first = await Words().join(a)
        second = await Words().join(b)
        await b.leave()
        await b.join([a.local.address])
        await trio.sleep(5)
        first.words.add(b"unpublished")
        await a.leave()
        assert second.words == {b"unpublished"}


# -- refusals ---------------------------------------------------------------------------


async def test_what_the_wire_cannot_do_is_refused(gossip_network, monkeypatch):
    async with gossip_network.clusters("a", **GO) as (a,):
        with pytest.raises(LocalProtocolError, match="no stores"):
            await Words().join(a, save=True)
        monkeypatch.setattr(program, "MEMBERLIST_MESSAGE_BYTES", 100)
        with pytest.raises(LocalProtocolError, match="smaller than memberlist's limit of 100"):
            await Words(b"x" * 100).join(a)
        replica = (await Words().join(a)).replica
        with pytest.raises(LocalProtocolError, match="carries only one"):
            await a.replicate("other", snapshot=bytes, merge=len)
        for size in (0, 2**20 + 1):
            with pytest.raises(LocalProtocolError, match=f"bytes, not {size}"):
                replica.publish(bytes(size))
        with pytest.raises(TypeError, match="delta must be bytes"):
            replica.publish("text")


async def test_serfs_wire_has_no_replicas(gossip_network):
    async with gossip_network.clusters("a", wire="serf") as (a,):
        with pytest.raises(LocalProtocolError, match="serf's wire has no replicas"):
            await Words().join(a)


# -- asyncio and threads ----------------------------------------------------------------


@pytest.mark.sockets
def test_a_member_on_asyncio_shares_a_state_with_one_on_threads():
    received = queue.SimpleQueue()

    def wait_for(payload):
        while received.get(timeout=30) != payload:
            pass

    async def run_b(seed, replica_of_a):
        merged = asyncio.Queue()
        state = [b"state of b"]
        async with open_member("b", "127.0.0.1:0", join=[seed], leave_linger=0.0, **GO) as b:
            replica = await b.replicate("r", snapshot=lambda: state[0], merge=merged.put_nowait)
            assert merged.get_nowait() == b"state of a"
            for delta in (b"short", b"long" * 1000):
                replica.publish(b"b " + delta)
                await asyncio.to_thread(wait_for, b"b " + delta)
                replica_of_a.publish(b"a " + delta)
                async with asyncio.timeout(30):
                    while await merged.get() != b"a " + delta:
                        pass
            state[0] = b"last state of b"

    with start_member("a", "127.0.0.1:0", leave_linger=0.0, **GO) as a:
        replica = a.replicate("r", snapshot=lambda: b"state of a", merge=received.put)
        asyncio.run(run_b(a.local.address, replica))
        wait_for(b"last state of b")
