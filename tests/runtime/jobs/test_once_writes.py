"""The writes of a once-only job: ``run_once`` returns with them, or raises."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.runtime.jobs.probes import readiness_of
from trio_gossip import ClusterStoppedError, UnconfirmedError

pytestmark = pytest.mark.long

SCHEMA = b"7" * 20_000  # too large for gossip
WRITTEN = (SCHEMA, b"token")


def read(member):
    return member.shared.get("schema"), member.expiring("tokens", ttl=3600).get("admin")


def add_ballast(member):
    """Make a fetch take longer than the news of a success."""
    for number in range(50):
        member.shared.set(f"ballast/{number}", SCHEMA)


class Writer:
    """A job that ends with writes. ``before`` is called with its first runner just before them."""

    def __init__(self, before=lambda _: None):
        self.before = before
        self.runners = []
        self.found = []
        self.has_written = trio.Event()

    async def migrate(self, member):
        self.runners.append(member)
        if len(self.runners) == 1:
            self.before(member)
        await trio.sleep(0.2)
        member.shared.set("schema", SCHEMA)
        member.expiring("tokens", ttl=3600).set("admin", b"token")
        self.has_written.set()

    async def call(self, member):
        with suppress(ClusterStoppedError):
            await member.run_once("job", self.migrate, member)
            self.found.append(read(member))

    async def call_once_known(self, member):
        with trio.fail_after(200):
            while not any(job.is_done for job in member.jobs()):
                await trio.sleep(0.01)
        await self.call(member)

    async def call_on_all(self, members):
        with trio.fail_after(200):
            async with trio.open_nursery() as nursery:
                for member in members:
                    nursery.start_soon(self.call, member)


async def test_a_healthy_cluster_stays_ready_and_quiet(gossip_network, caplog):
    writer = Writer()
    async with gossip_network.clusters(*"abc") as members:
        await writer.call_on_all(members)
        assert all(member.is_ready for member in members)
        assert members[0].jobs()[0].last_error is None
        assert [each for each in caplog.records if each.levelname == "WARNING"] == []
    assert writer.found == [WRITTEN] * 3


@pytest.mark.parametrize(
    ("quorum", "outage", "rank"),
    [
        ("", 3.5, 0),
        ("", 6, 1),
        ("", 20, 0),
        ("", 20, 1),
        ("a b c", 3.5, 0),
        ("a b c", 3.5, 1),
        ("a b c", 6, 0),
        ("a b c", 20, 1),
    ],
)
async def test_every_call_has_the_writes_after_an_outage(gossip_network, quorum, outage, rank):
    """The member of rank 0 is the runner, and that of rank 1 waits."""

    def cut_off(runner):
        gossip_network.isolate(runner.owners("job", 3)[rank].name).end_after(outage)

    writer = Writer(cut_off)
    async with gossip_network.clusters(*"abc", quorum=quorum.split()) as members:
        gossip_network.set_faults(latency=(0.001, 0.004))
        await writer.call_on_all(members)
    assert writer.found == [WRITTEN] * 3
    if rank or outage < 4:  # otherwise the others take the runner for failed
        assert len(writer.runners) == 1


async def test_the_small_side_of_a_partition_fetches_the_writes(gossip_network):
    def split(runner):
        names = [owner.name for owner in runner.owners("job", 5)]
        gossip_network.partition(names[:3], names[3:]).end_after(40)

    writer = Writer(split)
    async with gossip_network.clusters(*"abcde") as members:
        await writer.call_on_all(members)
    assert writer.found == [WRITTEN] * 5


async def test_a_cut_link_does_not_repeat_the_function(gossip_network):
    def cut(runner):
        gossip_network.partition([runner.local.name], [runner.owners("job", 3)[2].name])

    writer = Writer(cut)
    async with gossip_network.clusters(*"abc") as members:
        await writer.call_on_all(members)
        assert members[0].jobs()[0].last_error == "UnconfirmedError"
    assert writer.found == [WRITTEN] * 3
    assert len(writer.runners) == 1


@pytest.mark.parametrize("delay", [0, 0.05, 0.1, 0.2, 0.3, 0.5])
@pytest.mark.parametrize("end", ["crash", "leave"])
async def test_no_success_outlives_its_writes_when_the_runner_ends(gossip_network, end, delay):
    async def end_runner():
        await writer.has_written.wait()
        await trio.sleep(delay)
        runner = writer.runners[0]
        await (runner.leave() if end == "leave" else gossip_network.crash(runner))

    writer = Writer()
    async with gossip_network.clusters(*"abc") as members:
        gossip_network.set_faults(latency=(0.03, 0.05))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(end_runner)
            await writer.call_on_all(members)
    assert writer.found in ([WRITTEN] * 2, [WRITTEN] * 3)
    assert len(writer.runners) == 1 or end == "crash"


async def test_every_member_of_a_large_cluster_with_slow_links_has_the_writes(gossip_network):
    writer = Writer()
    async with gossip_network.clusters(*"abcdefgh") as members:
        gossip_network.set_faults(latency=(0.1, 0.15))
        await writer.call_on_all(members)
    assert writer.found == [WRITTEN] * 8
    assert len(writer.runners) == 1


@pytest.mark.parametrize("limit", [{"state_bytes_max": 70_000}, {"expiring_records_max": 2}])
async def test_a_runner_waits_for_a_slow_peer_but_not_for_a_full_one(gossip_network, limit):
    async with (
        gossip_network.clusters("a", "slow") as (a, slow),
        gossip_network.cluster("full", **limit) as full,
    ):
        await full.join(["a"])
        await gossip_network.run_for(30)
        keys = [f"key/{number}" for number in range(6)]
        written_at = []

        async def migrate():
            gossip_network.slow(0.4, source="a", target="slow")
            for key in keys:
                a.shared.set(key, SCHEMA)
                a.expiring("tokens", ttl=3600).set(key, b"token")
            written_at.append(trio.current_time())

        await a.run_once("job", migrate)
        assert trio.current_time() - written_at[0] < 5
        assert all(slow.shared.get(key) == SCHEMA for key in keys)
        assert all(slow.expiring("tokens", ttl=3600).get(key) == b"token" for key in keys)
        assert a.jobs()[0].last_error == "UnconfirmedError"


async def test_a_member_that_joins_later_has_the_writes_and_saves_them(gossip_network):
    writer = Writer()
    async with gossip_network.clusters("a", "b", store="gossip.db") as (a, b):
        await b.leave()
        await writer.call(a)
        gossip_network.set_faults(latency=(0.03, 0.05))
        await writer.call(await gossip_network.restart("b"))
        await gossip_network.crash("a")
        await writer.call(await gossip_network.restart("b"))
    assert writer.found == [WRITTEN] * 3
    assert writer.runners == [a]


async def test_a_member_that_cannot_fetch_the_writes_raises_and_saves_no_success(
    gossip_network, nursery
):
    writer = Writer()
    async with (
        gossip_network.cluster("a") as a,
        gossip_network.cluster("b", store="gossip.db") as b,
    ):
        await writer.call(a)
        add_ballast(a)
        gossip_network.set_faults(latency=(0.03, 0.05))
        nursery.start_soon(b.join, ["a"])
        with trio.fail_after(60):
            while not any(job.is_done for job in b.jobs()):
                await trio.sleep(0.01)
        await gossip_network.crash(a)
        with pytest.raises(UnconfirmedError, match="could not fetch"):
            await writer.call(b)
        b = await gossip_network.restart("b")
        await writer.call(b)
    assert writer.found == [WRITTEN] * 2
    assert writer.runners == [a, b]


async def test_a_known_success_returns_at_once_on_the_small_side(gossip_network):
    writer = Writer()
    async with gossip_network.clusters(*"abc") as members:
        await writer.call_on_all(members)
        with gossip_network.isolate("c"):
            await gossip_network.run_for(40)
            with trio.fail_after(1):
                await writer.call(members[2])
    assert writer.found == [WRITTEN] * 4


async def test_a_saved_success_returns_without_a_quorum(gossip_network):
    writer = Writer()
    async with gossip_network.clusters("a", "b", quorum=["a"], store="gossip.db") as members:
        await writer.call_on_all(members)
        await gossip_network.crash("a")
        b = await gossip_network.restart("b")
        await writer.call_on_all([b])
        assert not b.is_ready
    assert writer.found == [WRITTEN] * 3
    assert len(writer.runners) == 1


def watch_readiness(members):
    """Return a list that gets the name of each member that stops being ready."""
    unready = []

    def check(member):
        if not member.is_ready:
            unready.append(member.local.name)

    for member in members:
        readiness_of(member).listeners.append(partial(check, member))
    return unready


async def write_nothing():
    pass


@pytest.mark.parametrize("is_joined", [False, True], ids=["it joins", "it is joined"])
async def test_an_older_cluster_fetches_the_writes_of_a_member_that_has_worked_alone(
    gossip_network, nursery, is_joined
):
    writer = Writer()
    async with gossip_network.clusters("a", "b") as (a, b):
        a.shared.set("colour", b"blue")
        await gossip_network.run_for(20)
        async with gossip_network.cluster("c") as c:
            add_ballast(c)
            await writer.call(c)
            gossip_network.set_faults(latency=(0.03, 0.05))
            nursery.start_soon(*((a.join, ["c"]) if is_joined else (c.join, ["a"])))
            async with trio.open_nursery() as calls:
                calls.start_soon(writer.call_once_known, a)
                calls.start_soon(writer.call_once_known, b)
    assert writer.found == [WRITTEN] * 3
    assert writer.runners == [c]


async def test_a_member_that_was_suspected_before_the_run_stays_ready(gossip_network):
    async with gossip_network.clusters(*"abc") as members:
        with gossip_network.pause("c"):
            await gossip_network.run_for(20)
        await gossip_network.run_for(20)
        unready = watch_readiness(members)
        await members[0].run_once("job", write_nothing)
        await members[2].run_once("job", write_nothing)
        assert unready == []


async def test_a_newcomer_stays_ready_when_it_hears_of_an_earlier_success(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        await a.run_once("job", write_nothing)
        gossip_network.set_faults(latency=(0.01, 0.03))
        await gossip_network.run_for(1)
        async with gossip_network.cluster("c", join=["a"]) as c:
            await c.wait_ready()
            unready = watch_readiness([c])
            await c.run_once("job", write_nothing)
            assert unready == []


async def test_a_first_use_of_expiring_maps_is_no_reason_to_need_the_runner(gossip_network):
    writer = Writer()
    async with gossip_network.clusters("a", "b") as (a, b):
        await writer.call(a)
        await gossip_network.crash(a)
        await writer.call(b)
    assert writer.found == [WRITTEN] * 2


async def test_a_member_that_restarts_first_with_an_older_store_fetches_the_writes(
    gossip_network, nursery
):
    writer = Writer()
    async with gossip_network.clusters("a", "b", store="gossip.db") as (a, b):
        a.shared.set("colour", b"blue")
        await gossip_network.run_for(5)
        await b.leave()
        await gossip_network.crash(b)
        add_ballast(a)
        await writer.call(a)
        await gossip_network.crash(a)
        b = await gossip_network.restart("b", join=())
        await gossip_network.run_for(10)
        a = await gossip_network.restart("a", join=())
        gossip_network.set_faults(latency=(0.03, 0.05))
        nursery.start_soon(a.join, ["b"])
        await writer.call_once_known(b)
    assert writer.found == [WRITTEN] * 2
    assert len(writer.runners) == 1
