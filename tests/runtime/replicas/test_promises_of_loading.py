"""What ``replicate`` promises when it returns or raises, seen only through the public API."""

from functools import partial

import pytest
import trio

from tests.runtime.replicas.deployment import (
    Process,
    deploy,
    on_both_loops,
    play,
    ranked,
    replica_warnings,
)
from tests.slow_lines import slow_lines
from trio_gossip import CallTimeoutError, ClusterStoppedError, GossipError, LocalProtocolError
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

pytestmark = pytest.mark.long


@on_both_loops
def test_the_call_returns_with_the_state_of_a_holder(kit, caplog):
    async def scene(site):
        await site.holders("a")
        await site.bystander("plain")
        b = await site.open("b")
        replica = await b.replicate()
        assert b.at_return == {b"old"}
        assert replica.loaded_from == "a"
        assert replica.is_loaded
        assert not replica_warnings(caplog)

    play(scene, kit)


async def test_members_that_start_together_without_a_holder_pool_their_states(gossip_network):
    async with deploy(gossip_network) as site:
        await site.bystander("plain")
        processes = [await site.bystander(name, name.encode()) for name in "abc"]
        await site.together(*(each.replicate for each in processes))
        assert None in [each.replica.loaded_from for each in processes]
        for word in (b"a", b"b", b"c"):
            await site.until_all_have(word, *processes)


@pytest.mark.parametrize(("options", "seconds"), [({}, 60), ({"timeout": 7}, 7)])
async def test_an_unreachable_holder_makes_the_call_raise_at_its_timeout(
    gossip_network, options, seconds
):
    async with deploy(gossip_network) as site:
        await site.holders("a")
        await site.bystander("plain")  # its indirect probes keep the holder alive
        b = await site.bystander("b")
        began = site.network.now
        with site.network.cut("b", "a"), pytest.raises(CallTimeoutError, match="words"):
            await b.replicate(**options)
        assert site.network.now - began == pytest.approx(seconds, abs=0.1)
        await b.replicate()
        assert b.at_return == {b"old"}


@on_both_loops
def test_the_call_raises_without_a_quorum(kit):
    async def scene(site):
        site.settings["quorum"] = ["a", "b", "plain"]
        a = await site.open("a")
        with pytest.raises(CallTimeoutError, match="quorum"):
            await a.replicate(timeout=5)

    play(scene, kit)


async def test_a_call_without_a_limit_waits_for_the_quorum(gossip_network):
    async with deploy(gossip_network) as site:
        site.settings["quorum"] = ["a", "b", "plain"]
        a = await site.open("a", replicates=True)
        await site.sleep(200)
        assert a.replica is None
        await site.open("plain")
        await site.until(lambda: a.replica, 30)
        assert a.replica.loaded_from is None


@pytest.mark.parametrize(("kit", "seconds"), [(GossipNetwork, 70), (AsyncioNetwork, 15)])
def test_an_optional_replica_warns_returns_and_goes_on_loading(kit, seconds, caplog):
    async def scene(site):
        (a,) = await site.holders("a")
        await site.bystander("plain")
        b = await site.bystander("b")
        with site.network.cut("b", "a"):
            replica = await b.replicate(timeout=2, required=False)
            assert replica_warnings(caplog)
            b.write(b"early")
            await site.sleep(seconds)
            assert not replica.is_loaded
        await site.until(lambda: replica.is_loaded, 20)
        assert replica.loaded_from == "a"
        assert b"old" in b.words
        await site.until_all_have(b"early", a)

    play(scene, kit)


async def loaders_cut_off_from_the_holder(site, *names):
    (holder,) = await site.holders("a")
    await site.bystander("plain")
    loaders = [await site.bystander(name) for name in names]
    site.network.partition("a", names)
    for loader in loaders:
        await loader.replicate(timeout=2, required=False)
    return holder, *loaders


@on_both_loops
def test_loaders_publish_merge_and_hand_over_but_end_no_loading(kit):
    async def scene(site):
        a, b, c = await loaders_cut_off_from_the_holder(site, "b", "c")
        b.write(b"delta")
        await site.until_all_have(b"delta", c, within=1)
        b.last_words = {b"last"}
        await site.terminate(b)
        assert b"last" in c.words
        await site.sleep(5)
        assert not c.replica.is_loaded
        site.network.heal()
        await site.until(lambda: a.words == c.words == {b"old", b"delta", b"last"}, 20)

    play(scene, kit)


async def test_loaders_pool_their_writes_when_the_holder_has_failed(gossip_network):
    async with deploy(gossip_network) as site:
        _, *loaders = await loaders_cut_off_from_the_holder(site, "b", "c", "d")
        for loader in loaders:
            loader.words.add(loader.name.encode())
        await site.network.crash("a")
        await site.until(lambda: all(each.replica.is_loaded for each in loaders), 40)
        for word in (b"b", b"c", b"d"):
            await site.until_all_have(word, *loaders)


async def test_a_stop_within_the_call_passes_an_inheritance_on_or_warns(gossip_network, caplog):
    async with deploy(gossip_network) as site:
        _, b = await loaders_cut_off_from_the_holder(site, "b")
        c = await site.bystander("c")
        site.network.partition("a", "c")

        async def load():
            with pytest.raises(ClusterStoppedError):
                await c.replicate(timeout=None)

        async def stop_both():
            await site.sleep(1)
            b.last_words = {b"last"}
            await site.terminate(b)
            assert b"last" in c.words
            caplog.clear()
            await site.terminate(c)

        with trio.fail_after(90):
            await site.together(load, stop_both)
        assert replica_warnings(caplog)


async def test_a_call_that_times_out_does_not_silently_drop_an_inheritance(gossip_network, caplog):
    async with deploy(gossip_network) as site:
        a, b = await loaders_cut_off_from_the_holder(site, "b")
        c = await site.bystander("c")
        site.network.partition("a", "c")
        b.last_words = {b"last"}
        caplog.clear()

        async def load():
            with pytest.raises(CallTimeoutError):
                await c.replicate(timeout=15)

        await site.together(load, partial(site.terminate, b))
        site.network.heal()
        await site.terminate(c)
        assert b"last" in a.words or replica_warnings(caplog)


@pytest.mark.parametrize("seconds", [0, 0.05, 0.25, 0.35])
async def test_a_cancelled_call_merges_no_more_and_can_be_repeated(gossip_network, seconds):
    async with deploy(gossip_network) as site:
        (a,) = await site.holders("a")
        b = await site.bystander("b")
        site.network.set_faults(latency=0.1)
        with trio.move_on_after(seconds):
            await b.replicate()
        assert b.replica is None
        a.write(b"later")
        await site.sleep(5)
        assert b"later" not in b.words
        await b.replicate()
        assert b.at_return == {b"old", b"later"}


async def test_a_member_that_has_left_does_not_take_the_state_for_empty(gossip_network):
    async with deploy(gossip_network) as site:
        await site.holders("a")
        b = await site.bystander("b")
        await b.cluster.leave()
        await site.sleep(5)
        replica = await b.replicate(timeout=5, required=False)
        assert b"old" in b.words or not replica.is_loaded
        await b.cluster.join(["a"])
        await site.until_all_have(b"old", b)


@pytest.mark.parametrize("required", [True, False])
@pytest.mark.parametrize("function", ["merge", "snapshot"])
@on_both_loops
def test_the_call_raises_an_error_of_its_own_function(kit, function, required):
    async def scene(site):
        await site.holders("a")
        b = await site.open("b")
        b.failing = {function}
        with pytest.raises(ZeroDivisionError):
            await b.replicate(required=required)
        b.failing = set()
        await b.replicate()
        assert b.at_return == {b"old"}

    play(scene, kit)


async def test_the_first_member_learns_at_once_that_its_snapshot_fails(gossip_network):
    async with deploy(gossip_network) as site:
        a = await site.open("a")
        a.failing = {"snapshot"}
        with pytest.raises(ZeroDivisionError):
            await a.replicate()


@pytest.mark.parametrize("repaired", [0, 1])
async def test_the_call_raises_only_if_no_holder_can_make_a_snapshot(gossip_network, repaired):
    async with deploy(gossip_network) as site:
        holders = await site.holders("a", "b")
        for holder in holders:
            holder.failing = {"snapshot"}
        c = await site.open("c")
        with trio.fail_after(10), pytest.raises(GossipError, match="snapshot"):
            await c.replicate()
        holders[repaired].failing = set()
        assert (await c.replicate()).loaded_from == holders[repaired].name


async def test_a_rejected_push_is_logged_and_counted_but_the_member_starts(gossip_network, caplog):
    async with deploy(gossip_network) as site:
        (a,) = await site.holders("a")
        a.failing = {"merge"}
        b = await site.open("b", b"new-format")
        await b.replicate()
        await site.until(b.failures)
        assert b"old" in b.at_return
        assert replica_warnings(caplog)


@pytest.mark.parametrize("function", ["merge", "snapshot"])
async def test_an_error_after_an_early_return_does_not_end_the_loading(gossip_network, function):
    async with deploy(gossip_network) as site:
        _, b = await loaders_cut_off_from_the_holder(site, "b")
        b.failing = {function}
        site.network.heal()
        await site.until(b.failures, 20)
        assert not b.replica.is_loaded
        b.failing = set()
        await site.until(lambda: b.replica.is_loaded, 30)


@pytest.mark.parametrize(
    "name", [None, 5, "", b"words", "x" * 1000], ids=lambda name: repr(name)[:8]
)
async def test_a_bad_name_is_refused(gossip_network, name):
    async with deploy(gossip_network) as site:
        a = await site.open("a")
        with pytest.raises((TypeError, LocalProtocolError), match="name"):
            await a.replicate(name)


@on_both_loops
def test_a_second_call_is_refused_and_leaves_the_first_replica_working(kit):
    async def scene(site):
        a, b = await site.holders("a", "b")
        with pytest.raises(LocalProtocolError, match="already"):
            await b.replicate()
        a.write(b"new")
        await site.until_all_have(b"new", b, within=1)
        other = Process("b")
        other.cluster = b.cluster
        assert (await other.replicate("other")).loaded_from is None
        assert not other.words

    play(scene, kit)


@pytest.mark.parametrize(("mbit", "limit"), [(1, 60), (0.25, None)])
@pytest.mark.usefixtures("long_segments")
async def test_five_megabytes_cross_a_slow_link_once(gossip_network, monkeypatch, mbit, limit):
    async with deploy(gossip_network) as site:
        lines = slow_lines(monkeypatch, mbit=mbit)
        site.network.set_faults(latency=0.075)
        word = b"x" * 5_000_000
        await site.holders("a", word=word)
        b = await site.open("b")
        with trio.fail_after(250):
            await b.replicate(timeout=limit)
        assert len(b.at_return) == 1
        await site.sleep(10)
        await site.terminate(b)
        assert lines.bytes_sent < 1.1 * len(word)


@pytest.mark.usefixtures("long_segments")
async def test_a_transfer_outlasts_the_timeout_of_an_optional_replica(gossip_network, monkeypatch):
    async with deploy(gossip_network) as site:
        lines = slow_lines(monkeypatch, mbit=0.4)
        await site.holders("a", word=b"x" * 1_000_000)
        b = await site.open("b")
        replica = await b.replicate(timeout=10, required=False)
        assert not replica.is_loaded
        await site.until(lambda: replica.is_loaded, 15)
        assert lines.bytes_sent < 1_100_000


@pytest.mark.parametrize("fault", ["crash", "pause", "cut", "terminate"])
@pytest.mark.usefixtures("long_segments")
async def test_another_holder_takes_over_a_broken_transfer(gossip_network, monkeypatch, fault):
    async with deploy(gossip_network) as site:
        lines = slow_lines(monkeypatch, buffer_bytes=2**16)
        holders = await site.holders("a", "b", word=b"x" * 500_000)
        lost, other = (holder.name for holder in ranked(holders))
        lines.mbit = 0.5
        c = await site.open("c", replicates=True)
        await site.sleep(3)
        if fault == "pause":
            site.network.pause(lost)
        elif fault == "cut":
            site.network.partition(lost, "c")
        else:
            await getattr(site.network, fault)(lost)
        await site.until(lambda: c.replica, 57)
        assert len(c.at_return) == 1
        if fault != "terminate":  # a drain may complete the transfer
            assert c.replica.loaded_from == other
