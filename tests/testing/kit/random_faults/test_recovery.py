"""The limit of victims, the end of a block, and the test's own faults."""

from contextlib import AsyncExitStack

import anyio
import pytest

from tests.testing.kit.random_faults.programs import (
    NAMES,
    ON_BOTH,
    TIMEOUTS,
    actions,
    asgi_app,
    idle,
    reported,
    ticking,
)
from tests.testing.kit.random_faults.scripted import plan, script
from trio_gossip import open_member
from trio_gossip.testing import AsyncioNetwork, GossipNetwork
from trio_gossip.testing.kit.random_faults.kinds import KINDS, LONGEST

pytestmark = pytest.mark.long

HOSTS = ("10.0.0.1", "10.0.0.2")


async def start(network, form, stack):
    """Start the members a, b and c. Those with a program take some time for it."""
    seeds = HOSTS if form == "hosts" else NAMES

    async def lifespan():
        await anyio.sleep(0.003)
        network.note("loads")
        async with open_member(cluster="shop", join=seeds):
            await anyio.sleep(0.02)
            network.note("registers")
            yield

    if form == "clusters":
        await stack.enter_async_context(network.clusters(*NAMES))
    elif form == "apps":
        await stack.enter_async_context(network.apps(asgi_app(lifespan), *NAMES))
    elif form == "programs":
        await stack.enter_async_context(network.programs(ticking(network), *NAMES))
    else:
        await stack.enter_async_context(network.apps(asgi_app(lifespan), "a", "b", host=HOSTS[0]))
        await stack.enter_async_context(network.apps(asgi_app(lifespan), "c", host=HOSTS[1]))
    await network.wait_agreed()


@ON_BOTH
@pytest.mark.parametrize("form", ["clusters", "programs", "apps", "hosts"])
@pytest.mark.history(8, quick=0)
def test_no_more_are_hit_than_allowed_and_all_recover(new_network, form, gossip_seed):
    # CI has two seeds, which would always begin with the same two kinds.
    network = new_network(gossip_seed * 7 + len(form))
    at_once = 1 + gossip_seed % 3
    kinds = [kind for kind in KINDS if kind != "blackout"]

    async def play():
        async with AsyncExitStack() as stack:
            await start(network, form, stack)
            async with network.random_faults(*kinds, at_once=at_once):
                for step in range(100):
                    await network.run_for(0.2)
                    serving = network.serving
                    assert len(serving) >= len(NAMES) - at_once
                    if serving:
                        network.cluster_of(serving[step % len(serving)]).publish("news", b"")
            assert sorted(network.serving) == list(NAMES)
            assert all(network.cluster_of(name).is_ready for name in NAMES)
            await network.wait_agreed(within=0.001)
            assert not network._links._active
            assert not any(network._clocks.values())

    network.run(play)


@pytest.mark.parametrize(
    ("new_network", "form"),
    [(GossipNetwork, "clusters"), (AsyncioNetwork, "programs"), (AsyncioNetwork, "hosts")],
)
def test_all_recover_from_the_longest_blackout(new_network, form, monkeypatch):
    script(monkeypatch, plan("blackout", seconds=LONGEST))
    network = new_network()

    async def play():
        async with AsyncExitStack() as stack:
            await start(network, form, stack)
            before = [network.cluster_of(name) for name in NAMES]
            async with network.random_faults("blackout"):
                await network.run_for(LONGEST + 5)
            assert not any(network.cluster_of(name) in before for name in NAMES)
            await network.wait_agreed(within=0.001)

    network.run(play)


@ON_BOTH
def test_a_member_without_a_program_that_starts_in_a_partition_joins_later(
    new_network, monkeypatch
):
    script(monkeypatch, plan("partition", seconds=45), plan("crash", on_top=True, lateness=0))
    network = new_network()

    async def play():
        async with network.clusters(*NAMES):
            async with network.random_faults("partition", "crash"):
                await network.run_for(50)
            await network.wait_agreed(within=0.001)

    network.run(play)
    assert network.injected["restart"] == 1


@ON_BOTH
def test_members_without_programs_that_all_crash_find_each_other_again(new_network, monkeypatch):
    script(monkeypatch, plan("crash", victims=3))
    network = new_network()

    async def play():
        async with network.clusters(*NAMES):
            async with network.random_faults("crash", at_once=3):
                await network.run_for(5)
            await network.wait_agreed(within=0.001)

    network.run(play)
    assert network.injected["restart"] == 3


@pytest.mark.parametrize(
    ("new_network", "kind", "whole_hosts", "at_once", "hit"),
    [
        (GossipNetwork, "crash", True, 1, 2),
        (GossipNetwork, "terminate", True, 2, 4),
        (GossipNetwork, "pause", False, 1, 1),
        (AsyncioNetwork, "crash", False, 1, 1),
        (AsyncioNetwork, "terminate", True, 1, 2),
        (AsyncioNetwork, "pause", True, 2, 4),
    ],
)
def test_a_whole_host_counts_as_one_victim_if_the_test_asks_for_it(
    new_network, kind, whole_hosts, at_once, hit, monkeypatch
):
    script(monkeypatch, plan(kind, seconds=30, victims=3))
    network = new_network()
    hosts = {"10.0.0.1": ("a", "b"), "10.0.0.2": ("c", "d"), "10.0.0.3": ("e", "f")}

    async def main(name):
        async with open_member(name, cluster="shop", join=list(hosts)):
            await anyio.sleep_forever()

    async def play():
        async with AsyncExitStack() as stack:
            for host, names in hosts.items():
                await stack.enter_async_context(network.programs(main, *names, host=host))
            await network.wait_agreed()
            async with network.random_faults(kind, at_once=at_once, whole_hosts=whole_hosts):
                await network.run_for(5)
                serving = set(network.serving)
                assert len(serving) == 6 - hit
                has_half_a_host = any(len(serving & set(pair)) == 1 for pair in hosts.values())
                assert has_half_a_host != whole_hosts
            assert len(network.serving) == 6

    network.run(play)


def test_a_victim_counts_until_it_is_ready(monkeypatch):
    script(monkeypatch, plan("crash"), plan("crash"))
    network = GossipNetwork()
    started = set()

    async def main(name):
        if name in started and len(started) == 3:
            started.add("only once")
            network.isolate(name).end_after(20)
        started.add(name)
        async with open_member(name, join=NAMES, quorum=NAMES):
            await anyio.sleep_forever()

    async def play():
        async with network.programs(main, *NAMES), network.random_faults():
            await network.run_for(40)

    network.run(play)
    first, second = network._drawn.injected
    assert second.time > first.time + 20


@ON_BOTH
def test_a_program_that_does_not_start_again_fails_the_block(new_network, monkeypatch):
    script(monkeypatch, plan("crash"))
    network = new_network()
    started = set()

    async def main(name):
        if name in started:
            await anyio.sleep_forever()
        started.add(name)
        await idle(name)

    async def play():
        async with network.programs(main, "a"), network.random_faults():
            await network.run_for(5)

    with pytest.raises(TIMEOUTS, match=r"no recovery within 60 .*: a has not completed its start"):
        network.run(play)


@ON_BOTH
def test_a_program_that_raises_as_it_starts_again_fails_the_test(new_network, monkeypatch):
    script(monkeypatch, plan("crash"))
    network = new_network()
    locks = set()

    async def main(name):
        if name in locks:
            raise FileExistsError("a stale lock")
        locks.add(name)
        await idle(name)

    async def play():
        async with network.programs(main, "a"), network.random_faults():
            await network.run_for(10)

    with pytest.raises(FileExistsError):
        network.run(play)


def test_a_program_that_ends_by_itself_stays_down(monkeypatch):
    script(monkeypatch, plan("crash", delay=0.5), plan("crash", victims=3), at=["is done", None])
    network = GossipNetwork()

    async def main(name):
        async with open_member(name, join=NAMES):
            await anyio.sleep(1 if name == "a" else 100)
            network.note("is done")

    async def play():
        async with network.programs(main, *NAMES):
            async with network.random_faults(at_once=3):
                await network.run_for(10)
            assert network.serving == ("b", "c")

    network.run(play)
    assert {action.member for action in actions(network)} == {"b", "c"}


def test_a_program_that_the_test_has_restarted_is_not_started_twice(monkeypatch):
    script(monkeypatch, plan("crash", seconds=10))
    network = GossipNetwork()

    async def play():
        async with network.programs(idle, "a"), network.random_faults():
            await network.run_for(6)
            await network.restart("a")

    network.run(play)
    assert network.injected["restart"] == 1


def test_a_program_is_not_hit_while_its_block_waits_for_the_others(monkeypatch):
    script(monkeypatch, plan("crash", victims=3))
    network = GossipNetwork()

    async def main(name):
        await anyio.sleep(5 if name == "c" else 0)
        await idle(name)

    async def play():
        async with (
            network.programs(idle, "a"),
            network.random_faults(at_once=3),
            network.programs(main, "b", "c") as (b, _),
        ):
            assert b is network.cluster_of("b")

    network.run(play)
    assert "crash a for" in reported(network)


@ON_BOTH
@pytest.mark.parametrize("kind", ["crash", "pause", "partition"])
@pytest.mark.parametrize("seconds", [0, 1])
def test_a_cancelled_block_leaves_no_fault_in_force(new_network, kind, seconds, monkeypatch):
    script(monkeypatch, plan(kind, seconds=30), at=["ticks"])
    network = new_network()

    async def play():
        async with network.programs(idle, *NAMES) as (a, *_):
            with anyio.CancelScope() as scope:
                async with network.random_faults():
                    await network.run_for(0.1)
                    network._story.tell("note", "a", "ticks")
                    await anyio.sleep(seconds)
                    scope.cancel()
                    await anyio.sleep_forever()
            # No later line may reach the fault that was waiting.
            network._story.tell("note", "b", "ticks")
            await network.run_for(1)
            assert network.serving == network.running
            await network.wait_agreed()
            assert (a.local.name in network.running) == (kind != "crash" or seconds == 0)
            states = {process.state for process in network._processes.values()}
            assert states <= {"running", "stopped"}

    network.run(play)


def test_a_fault_that_is_waiting_at_the_end_of_the_block_holds_nobody_up(monkeypatch):
    script(monkeypatch, plan("crash", seconds=30), plan("crash", on_top=True), at=[None, "loads"])
    network = GossipNetwork()

    async def main(name):
        async with open_member(name, join=NAMES):
            await anyio.sleep(0.001)
            network.note("loads")
            await anyio.sleep_forever()

    async def play():
        async with network.programs(main, *NAMES):
            async with network.random_faults():
                await network.run_for(6)
            assert {process.state for process in network._processes.values()} == {"running"}

    network.run(play)


async def test_the_faults_of_the_test_stay_and_are_not_waited_for(gossip_network, monkeypatch):
    script(monkeypatch, plan("crash", victims=5))
    async with gossip_network.programs(idle, *NAMES, "d", "e"):
        await gossip_network.wait_agreed()
        await gossip_network.crash("e")
        gossip_network.pause("d")
        gossip_network.isolate("c")
        async with gossip_network.random_faults(members=["a", "d", "e"], at_once=5):
            await gossip_network.run_for(6)
        assert gossip_network.serving == NAMES
        assert gossip_network.running == (*NAMES, "d")
        assert "crash a for" in reported(gossip_network)
        assert gossip_network.now < 30


async def test_two_clusters_on_one_network_need_not_agree(gossip_network, monkeypatch):
    script(monkeypatch, plan("pause"))
    async with (
        gossip_network.clusters("a", "b"),
        gossip_network.clusters("x", "y"),
        gossip_network.random_faults(),
    ):
        await gossip_network.run_for(6)
    assert gossip_network.now < 10


async def test_a_random_fault_does_not_improve_what_the_test_has_set(gossip_network, monkeypatch):
    plans = [plan(kind, size=0.01) for kind in ("slow", "lossy")]
    script(monkeypatch, *plans, plan("clock", seconds=30))
    async with gossip_network.clusters("a", "b"):
        gossip_network.slow(0.05)
        gossip_network.lossy(0.02)
        async with gossip_network.random_faults(members="a"):
            await gossip_network.run_for(20)
            gossip_network.set_clock("a", 0.125)
    texts = " ".join(action.text for action in actions(gossip_network))
    assert "latency=(0.05, 0.05)" in texts
    assert "loss=0.01" not in texts
    assert texts.count("loss=0.02") > 1
    assert texts.endswith("clock 0.125 s ahead")


def test_serving_leaves_out_who_is_starting_stopping_paused_or_hung():
    network = AsyncioNetwork()

    async def lifespan():
        async with open_member(join=NAMES):
            await anyio.sleep(1)
            yield
            await anyio.sleep(1)

    async def play():
        async with network.apps(asgi_app(lifespan), *NAMES), anyio.create_task_group() as group:
            with network.pause("a"), network.hang("b"):
                assert network.serving == ("c",)
            for change in (network.terminate, network.restart):
                group.start_soon(change, "a")
                await anyio.sleep(0.5)
                assert (network.serving, network.running) == (("b", "c"), NAMES)
                await anyio.sleep(2)
            assert network.serving == NAMES

    network.run(play)


@ON_BOTH
@pytest.mark.parametrize("begins", ["before the crash", "while it is down"])
def test_wait_agreed_in_the_block_goes_on_with_a_members_successor(
    new_network, begins, monkeypatch
):
    script(monkeypatch, plan("crash", seconds=2))
    network = new_network()

    async def play():
        async with network.programs(idle, *NAMES):
            await network.wait_agreed()
            first = network.cluster_of("a")
            isolation = network.isolate("a")
            await network.cluster_of("b").wait_member("a", state="failed")
            async with network.random_faults("crash", members="a"):
                isolation.end_after(10)
                while begins == "while it is down" and "a" in network.running:
                    await network.run_for(0.1)
                await network.wait_agreed(*NAMES)
                successor = network.cluster_of("a")
                assert successor is not first
                assert network.cluster_of("b").member("a") == successor.local

    network.run(play)


def test_wait_agreed_in_the_block_says_who_disagrees(monkeypatch):
    script(monkeypatch, plan("pause"))
    network = GossipNetwork()

    async def play():
        async with network.clusters(*NAMES) as (_, b, _), network.random_faults(members="c"):
            network.isolate("a")
            await b.wait_member("a", state="failed")
            await network.wait_agreed(within=5)

    with pytest.raises(TIMEOUTS, match="no agreement within 5 virtual seconds: b does not see a"):
        network.run(play)


def test_wait_agreed_in_the_block_says_who_is_still_down(monkeypatch):
    script(monkeypatch, plan("crash", seconds=30))
    network = GossipNetwork()

    async def play():
        async with network.programs(idle, *NAMES), network.random_faults(members="a"):
            await network.run_for(5)
            await network.wait_agreed(*NAMES, within=5)

    with pytest.raises(TIMEOUTS, match="no agreement within 5 virtual seconds: a is not running"):
        network.run(play)


def test_after_the_block_wait_agreed_refuses_a_member_that_is_down_at_once(monkeypatch):
    script(monkeypatch, plan("pause"))
    network = GossipNetwork()

    async def play():
        async with network.clusters(*NAMES):
            async with network.random_faults():
                await network.run_for(5)
            await network.crash("a")
            before = network.now
            with pytest.raises(ValueError, match="'a' is not running"):
                await network.wait_agreed("a", "b")
            assert network.now == before

    network.run(play)
