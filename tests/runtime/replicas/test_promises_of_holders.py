"""What a loaded replica promises about deltas, repairs and stops, through the public API."""

from functools import partial

import pytest

from tests.runtime.replicas.deployment import (
    Process,
    deploy,
    on_both_loops,
    play,
    ranked,
    replica_warnings,
)
from tests.slow_lines import slow_lines
from trio_gossip import CallTimeoutError, start_member
from trio_gossip.services._replicas import repairs

pytestmark = pytest.mark.long


def are_split(*processes):
    """Return whether each process lists only half of them."""
    return all(2 * len(each.cluster.members()) == len(processes) for each in processes)


@on_both_loops
def test_a_delta_takes_one_latency_and_no_snapshot(kit):
    async def scene(site):
        a, b = await site.holders("a", "b")
        site.network.set_faults(latency=0.05)
        b.snapshots_merged = 0
        a.write(b"new")
        await site.sleep(0.07)
        assert b"new" in b.words
        await site.sleep(5)
        assert b.snapshots_merged == 0

    play(scene, kit)


@pytest.mark.parametrize("rank", [0, 2])
async def test_a_delta_that_reached_one_member_before_a_crash_reaches_all(gossip_network, rank):
    async with deploy(gossip_network) as site:
        crashing, *holders = await site.holders("a", "b", "c", "d")
        for holder in holders:
            if holder is not ranked(holders)[rank]:
                site.network.cut(crashing.name, holder.name)
        crashing.write(b"half")
        await site.sleep(0.05)
        await site.network.crash(crashing.name)
        await site.until_all_have(b"half", *holders, within=15)


async def test_a_healed_partition_is_repaired_although_the_writers_are_gone(gossip_network):
    async with deploy(gossip_network) as site:
        a, b, c, d = await site.holders("a", "b", "c", "d")
        with site.network.partition(["a", "b"], ["c", "d"]):
            await site.until(lambda: are_split(a, b, c, d), 30)
            a.write(b"left")
            c.write(b"right")
            await site.terminate(a, c)
        await site.network.wait_agreed()
        await site.until(lambda: b.words == d.words == {b"old", b"left", b"right"})


@pytest.mark.parametrize("is_periodic", [True, False])
async def test_only_the_periodic_exchange_carries_an_unpublished_change(
    gossip_network, is_periodic
):
    async with deploy(gossip_network) as site:
        if is_periodic:
            site.settings["push_pull_interval"] = 10
        a, b = await site.holders("a", "b")
        a.words.add(b"quiet")
        await site.sleep(30)
        assert (b"quiet" in b.words) == is_periodic


@pytest.mark.usefixtures("long_segments")
async def test_a_repair_that_times_out_gets_more_time(gossip_network, monkeypatch):
    monkeypatch.setattr(repairs, "EXCHANGE_SECONDS", 7.5)
    async with deploy(gossip_network) as site:
        slow_lines(monkeypatch, mbit=0.1, buffer_bytes=2**14)
        a, b = await site.holders("a", "b")
        with site.network.partition("a", "b"):
            await site.until(lambda: are_split(a, b), 30)
            a.words.add(b"x" * 250_000)  # 20 s on this link
        await site.until(lambda: len(b.words) == 2, 175)


@on_both_loops
def test_a_stop_hands_over_what_a_handler_writes_during_the_drain(kit, caplog):
    async def scene(site):
        a, b, c = await site.holders("a", "b", "c")
        a.last_words = {b"last"}

        @a.cluster.answers("slow")
        async def write_late(question):
            await site.sleep(3)
            a.words.add(b"handler")

        async def stop():
            await site.sleep(0.1)
            await site.terminate(a)

        await site.together(partial(b.cluster.ask, "a", "slow", b""), stop)
        await site.until_all_have(b"handler", b, c)
        await site.until_all_have(b"last", b, c)
        assert not replica_warnings(caplog)

    play(scene, kit)


@pytest.mark.parametrize(
    ("rank", "delay"), [*((0, delay) for delay in (0, 0.01, 0.03, 0.05, 0.2, 1)), (2, 0), (2, 0.03)]
)
async def test_an_heir_that_stops_too_passes_the_state_on(gossip_network, caplog, rank, delay):
    async with deploy(gossip_network) as site:
        site.network.set_faults(latency=0.01)
        holders = ranked(await site.holders("a", "b", "c"))
        leaver = holders.pop(rank)
        heir, last = holders

        async def stop(process, seconds):
            process.last_words = {process.name.encode()}
            await site.sleep(seconds)
            await site.terminate(process)

        await site.together(partial(stop, leaver, 0), partial(stop, heir, delay))
        assert len(last.words) == 3
        assert not replica_warnings(caplog)


@on_both_loops
def test_holders_that_all_stop_at_once_warn_and_do_not_wait(kit, caplog):
    async def scene(site):
        holders = await site.holders("a", "b", "c")
        await site.bystander("plain")
        began = site.network.now
        await site.terminate(*holders)
        assert site.network.now - began < 3
        assert replica_warnings(caplog)

    play(scene, kit)


@pytest.mark.parametrize("fault", ["cut", "merge", "snapshot"])
async def test_a_failed_hand_over_is_logged_by_the_member_that_stops(gossip_network, caplog, fault):
    async with deploy(gossip_network) as site:
        a, b = await site.holders("a", "b")
        a.last_words = {b"last"}
        if fault == "cut":
            site.network.cut("a", "b")
        elif fault == "merge":
            b.failing = {"merge"}
        else:
            a.failing = {"snapshot"}
        await site.terminate(a)
        assert any(
            "has taken its state" in text or "cut off" in text for text in replica_warnings(caplog)
        )


@pytest.mark.parametrize("fault", ["pause", "merge", "snapshot"])
async def test_a_hand_over_gets_past_a_broken_heir(gossip_network, fault):
    async with deploy(gossip_network) as site:
        a, *heirs = await site.holders("a", "b", "c")
        a.last_words = {b"last"}
        unfit, fit = ranked(heirs)
        if fault == "pause":
            site.network.pause(unfit.name)
        else:
            unfit.failing = {fault}
        await site.terminate(a)
        unfit.failing = set()
        await site.until_all_have(b"last", fit)


async def test_a_repair_gets_past_a_holder_whose_merge_fails(gossip_network):
    async with deploy(gossip_network) as site:
        broken, *holders = ranked(await site.holders("a", "b", "c"))
        broken.failing = {"merge"}
        await site.open("d", b"brought", replicates=True)
        await site.until_all_have(b"brought", *holders, within=20)


@on_both_loops
def test_each_leave_hands_over_and_each_join_catches_up(kit):
    async def scene(site):
        a, b = await site.holders("a", "b")
        for turn in (b"1", b"2"):
            b.words.add(b"before" + turn)
            await b.cluster.leave()
            assert b"before" + turn in a.words
            a.write(b"here" + turn)
            b.words.add(b"away" + turn)
            await site.sleep(5)
            await b.cluster.join(["a"])
            await site.until(lambda: a.words == b.words)
            a.write(b"after" + turn)
            await site.until_all_have(b"after" + turn, b, within=1)

    play(scene, kit)


@pytest.mark.parametrize("size", [2, 6])
async def test_a_join_costs_one_snapshot_and_an_equal_member_stops_without_any(
    gossip_network, size
):
    async with deploy(gossip_network) as site:
        holders = await site.holders(*(f"m{number}" for number in range(size)))
        for holder in holders:
            holder.snapshots_merged = 0
        new = await site.open("new", replicates=True)
        await site.sleep(5)
        await site.terminate(new)
        await site.sleep(5)
        assert sum(each.snapshots_merged for each in (new, *holders)) == 1


@pytest.mark.parametrize("function", ["merge", "snapshot"])
@on_both_loops
def test_a_later_error_is_logged_and_counted_and_stops_no_member(kit, caplog, function):
    async def scene(site):
        site.settings["push_pull_interval"] = 5
        a, b = await site.holders("a", "b")
        assert not b.failures()
        b.failing = {function}
        a.write(b"first")
        await site.until(b.failures)
        assert "ZeroDivisionError" in caplog.text
        b.failing = set()
        a.write(b"second")
        await site.until(lambda: a.words == b.words)

    play(scene, kit)


@pytest.mark.sockets
def test_threads_load_raise_and_hand_over():
    a = Process("a", [b"old"])
    b = Process("b")
    options = {"bind": "127.0.0.1:0", "leave_linger": 0}
    with start_member("a", **options) as first:
        replica = first.replicate("words", snapshot=a.snapshot, merge=a.merge)
        assert replica.loaded_from is None
        with start_member("b", join=[first.local.address], **options) as second:
            b.failing = {"merge"}
            with pytest.raises(ZeroDivisionError):
                second.replicate("words", snapshot=b.snapshot, merge=b.merge)
            b.failing = set()
            b.replica = second.replicate("words", snapshot=b.snapshot, merge=b.merge)
            assert b.replica.loaded_from == "a"
            b.write(b"delta")
            b.words.add(b"quiet")
        assert a.words == b.words == {b"old", b"delta", b"quiet"}


@pytest.mark.sockets
def test_a_threaded_server_starts_without_a_quorum_only_if_the_replica_is_optional():
    a = Process("a")
    hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    options = {"quorum": hosts, "leave_linger": 0, "start_timeout": 0.1}
    with start_member("a", "127.0.0.1:0", **options) as cluster:
        replicate = partial(cluster.replicate, "words", snapshot=a.snapshot, merge=a.merge)
        with pytest.raises(CallTimeoutError):
            replicate(timeout=0.05)
        assert not replicate(timeout=0.05, required=False).is_loaded
