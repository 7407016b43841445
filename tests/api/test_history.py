"""Diagnostics for operators: which members are gone and why, and the local member's problems."""

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import LocalProtocolError, Reason
from trio_gossip._runtime.history import LINES_MAX
from trio_gossip._runtime.loop_lag import LoopLag
from trio_gossip.engine._anti_entropy.rejoin import SEARCH_SECONDS


def gone(cluster):
    return [(each.member.name, each.member.state) for each in cluster.gone()]


@pytest.mark.long
async def test_gone_members_are_listed_with_time_and_reason_until_gone_time(gossip_network):
    async with gossip_network.clusters(*"abcd", gone_time=100.0) as (a, _, c, _):
        await c.leave()
        await gossip_network.run_for(10)
        await gossip_network.crash("b")
        await gossip_network.run_for(50)
        assert a.member("b") is None, "the engine must have reaped b"
        assert gone(a) == [("b", "failed"), ("c", "left")]
        failed, left = a.gone()
        assert failed.why.startswith("its host reports that the process is gone; suspected by ")
        assert ", confirmed by " in failed.why
        assert (left.reason, left.why) == (Reason.GOODBYE, "it left gracefully")
        assert failed.since > left.since
        await gossip_network.run_for(45)
        assert gone(a) == [("b", "failed")]
        await gossip_network.run_for(10)
        assert gone(a) == []


@pytest.mark.long
async def test_a_restarted_member_is_removed_from_the_gone_list(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        await gossip_network.crash("b")
        await gossip_network.run_for(60)
        assert gone(a) == [("b", "failed")]
        await gossip_network.restart("b")
        await a.wait_member("b")
        assert gone(a) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "why"),
    [
        ("isolate", "no response: host down or unreachable"),
        ("pause", "its host accepts connections, but the process does not answer"),
    ],
)
async def test_isolated_and_paused_members_get_different_failure_explanations(
    gossip_network, fault, why
):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        with getattr(gossip_network, fault)("b"):
            await a.wait_member("b", state="failed")
            assert a.gone()[0].why.startswith(why)


@pytest.mark.long
async def test_members_that_leave_do_not_evict_a_failed_member_from_the_gone_list(
    gossip_network, monkeypatch
):
    monkeypatch.setattr("trio_gossip._runtime.history.GONE_MAX", 2)
    monkeypatch.setattr("trio_gossip._runtime.history.MEMBERS_KEPT", 2)
    async with gossip_network.clusters(*"abcde") as (a, _, *others):
        await gossip_network.crash("b")
        await a.wait_member("b", state="failed")
        for each in others:
            await each.leave()
        assert gone(a) == [("b", "failed"), ("d", "left"), ("e", "left")]
        assert a.statistics().engine.counters["gone_dropped"] == 1
        assert "b failed" in a.explain("b")


@pytest.mark.long
async def test_forget_removes_a_gone_member_on_all_reachable_members(gossip_network):
    async with gossip_network.clusters(*"abcd") as (a, _, c, d):
        await gossip_network.crash("b")
        await gossip_network.run_for(2)
        with gossip_network.pause("d"):
            assert await a.forget("b") == {"a": True, "c": True, "d": None}
        assert gone(a) == gone(c) == []
        await gossip_network.run_for(60)
        assert gone(a) == [], "reaping must not list a forgotten member again"
        assert (await c.forget("b"))["a"] is False
        assert gone(d) == []
        with pytest.raises(LocalProtocolError, match="c is active"):
            await a.forget("c")
        with pytest.raises(LocalProtocolError, match="the name is empty"):
            await a.forget("")


@pytest.mark.long
async def test_forget_is_only_local_on_memberlists_wire(gossip_network):
    async with gossip_network.clusters(*"abc", wire="memberlist") as (a, b, c):
        await b.leave()
        assert await a.forget("b") == {"a": True}
        assert (gone(a), gone(c)) == ([], [("b", "left")])


@pytest.mark.long
async def test_explain_without_a_name_lists_the_changes_of_all_members_in_order(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, _, c):
        await gossip_network.crash("b")
        await gossip_network.run_for(200)
        await c.leave()
        lines = [line.strip() for line in a.explain().splitlines()]
        assert lines[-2].startswith(
            "3 min ago: b failed: its host reports that the process is gone"
        )
        assert lines[-1].endswith(" s ago: c left: it left gracefully")
        assert "incarnation" not in a.explain()
        assert a.explain(verbose=True).count("incarnation") == len(lines)


async def test_explain_reports_the_number_of_omitted_changes(gossip_network, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.history.CHANGES_KEPT", 2 * LINES_MAX)
    async with gossip_network.clusters("a") as (a,):
        for number in range(LINES_MAX + 2):
            a.update_meta(b"%d" % number)
        first, *lines = a.explain().splitlines()
        assert (first, len(lines)) == ("3 earlier changes omitted", LINES_MAX)


@pytest.mark.long
async def test_trouble_distinguishes_cut_off_from_slow(gossip_network, monkeypatch):
    lag = LoopLag()  # otherwise the real lag of the test machine is used
    monkeypatch.setattr("trio_gossip._runtime.loop_lag.Lag.snapshot", lambda _: lag)
    async with gossip_network.clusters(*"abc") as (a, b, _):
        assert a.trouble() is None
        with gossip_network.isolate("a"):
            await trio.sleep(15)
            assert a.health_score >= 3
            assert (a.trouble()[0], b.trouble()) == ("cut off", None)
        await gossip_network.run_for(60)
        assert a.trouble() is None
        driver_of(a).engine._context.awareness.apply(3)
        assert a.trouble()[0] == "slow"
        lag = LoopLag(smoothed=0.5)
        assert b.trouble()[1].startswith("this process is 0.5 s late")


def trouble_kind(cluster):
    return (cluster.trouble() or [None])[0]


@pytest.fixture
def no_loop_lag(monkeypatch):
    """Report no event loop lag, instead of the real lag of the test machine."""
    monkeypatch.setattr("trio_gossip._runtime.loop_lag.Lag.snapshot", lambda _: LoopLag())


@pytest.mark.long
async def test_trouble_reports_cut_off_after_isolation_but_not_after_a_peer_crash(
    gossip_network, no_loop_lag
):
    async with gossip_network.clusters(*"abc") as (_, b, _):
        await gossip_network.crash("c")
        await gossip_network.run_for(60)
        assert trouble_kind(b) is None
        with gossip_network.isolate("b"):
            for seconds in (5, 100):
                await gossip_network.run_for(seconds)
                assert trouble_kind(b) == "cut off"
        await b.wait_member("a")
        assert trouble_kind(b) != "cut off"


@pytest.mark.long
async def test_a_lone_survivor_is_not_cut_off_if_its_peers_port_is_closed(
    gossip_network, no_loop_lag
):
    async with gossip_network.clusters(*"ab") as (a, _):
        await gossip_network.crash("b")
        await gossip_network.run_for(60)
        assert trouble_kind(a) is None


@pytest.mark.long
async def test_two_simultaneous_crashes_are_not_reported_as_host_failures(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        for name in "bc":
            await gossip_network.crash(name)
        await gossip_network.run_for(100)
        assert [each.why[:16] for each in a.gone()] == 2 * ["its host reports"]


@pytest.mark.long
@pytest.mark.parametrize("detector", ["evidence", "memberlist"])
async def test_cut_off_lasts_until_all_failed_members_are_forgotten(
    gossip_network, no_loop_lag, detector
):
    names = "abcdefgh"
    async with gossip_network.clusters(*names, detector=detector) as (a, *_):
        gossip_network.isolate("a")
        await gossip_network.run_for(20)
        assert trouble_kind(a) == "cut off"
        for name in names[1:]:
            await gossip_network.crash(name)
        with trio.fail_after(3600):
            while len(a.members(all=True)) > 1:  # until all are reaped
                await gossip_network.run_for(10)
        await gossip_network.run_for(SEARCH_SECONDS)
        assert trouble_kind(a) == "cut off"
        for name in names[1:]:
            await a.forget(name)
        assert trouble_kind(a) is None


@pytest.mark.long
async def test_forget_reports_none_for_a_member_that_refuses_the_call(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, b, c):
        driver_of(b).features.rpc_server.by_name.clear()
        await c.leave()
        assert await a.forget("c") == {"a": True, "b": None}


async def test_forget_does_not_fail_for_a_member_that_is_draining(gossip_network, nursery):
    async with gossip_network.clusters(*"abc") as (a, b, c):
        started = trio.Event()

        @b.answers("slow")
        async def slow(question):
            started.set()
            await trio.sleep(3)
            return b""

        await c.leave()
        nursery.start_soon(a.ask, "b", "slow", b"")
        await started.wait()
        nursery.start_soon(b.leave)
        await gossip_network.run_for(0.5)
        assert await a.forget("c") == {"a": True, "b": False}
        await gossip_network.run_for(10)
