"""Diagnostics for operators: which members are gone and why, and the local member's problems."""

import pytest
import trio

from trio_gossip import LocalProtocolError, Reason
from trio_gossip._runtime.history import LINES_MAX
from trio_gossip._runtime.loop_lag import LoopLag


def gone(cluster):
    return [(each.member.name, each.member.state) for each in cluster.gone()]


@pytest.mark.long
async def test_the_gone_stay_listed_with_time_and_reason_until_their_time_is_over(gossip_network):
    async with gossip_network.clusters(*"abcd", gone_time=300.0) as (a, _, c, _):
        await c.leave()
        await gossip_network.run_for(10)
        await gossip_network.crash("b")
        await gossip_network.run_for(200)
        assert a.member("b") is None, "the engine has reaped it"
        assert gone(a) == [("b", "failed"), ("c", "left")]
        failed, left = a.gone()
        assert failed.why.startswith("its host reports that the process is gone; suspected by ")
        assert ", confirmed by " in failed.why
        assert (left.reason, left.why) == (Reason.GOODBYE, "it left gracefully")
        assert failed.since > left.since
        await gossip_network.run_for(95)
        assert gone(a) == [("b", "failed")]
        await gossip_network.run_for(10)
        assert gone(a) == []


@pytest.mark.long
async def test_a_member_that_is_back_is_not_gone(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        await gossip_network.crash("b")
        await gossip_network.run_for(60)
        assert gone(a) == [("b", "failed")]
        await gossip_network.restart("b")
        await a.wait_member("b")
        assert gone(a) == []


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        ("isolate", "no response: host down or unreachable"),
        ("pause", "its host accepts connections, but the process does not answer"),
    ],
)
async def test_each_kind_of_silence_has_its_words(gossip_network, fault, why):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        with getattr(gossip_network, fault)("b"):
            await a.wait_member("b", state="failed")
            assert a.gone()[0].why.startswith(why)


@pytest.mark.long
async def test_those_that_leave_do_not_push_out_one_that_failed(gossip_network, monkeypatch):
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
async def test_all_that_are_reached_forget_a_member(gossip_network):
    async with gossip_network.clusters(*"abcd") as (a, _, c, d):
        await gossip_network.crash("b")
        await gossip_network.run_for(2)
        with gossip_network.pause("d"):
            assert await a.forget("b") == {"a": True, "c": True, "d": None}
        assert gone(a) == gone(c) == []
        await gossip_network.run_for(60)
        assert gone(a) == [], "that it is reaped does not list it again"
        assert (await c.forget("b"))["a"] is False
        assert gone(d) == []
        with pytest.raises(LocalProtocolError, match="c is active"):
            await a.forget("c")
        with pytest.raises(LocalProtocolError, match="the name is empty"):
            await a.forget("")


async def test_among_members_in_go_only_this_one_forgets(gossip_network):
    async with gossip_network.clusters(*"abc", wire="memberlist") as (a, b, c):
        await b.leave()
        assert await a.forget("b") == {"a": True}
        assert (gone(a), gone(c)) == ([], [("b", "left")])


@pytest.mark.long
async def test_without_a_name_the_last_changes_of_all_are_told_in_order(gossip_network):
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


async def test_of_too_many_changes_the_number_is_told(gossip_network, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.history.CHANGES_KEPT", 2 * LINES_MAX)
    async with gossip_network.clusters("a") as (a,):
        for number in range(LINES_MAX + 2):
            a.update_meta(b"%d" % number)
        first, *lines = a.explain().splitlines()
        assert (first, len(lines)) == ("3 earlier changes omitted", LINES_MAX)


@pytest.mark.long
async def test_cut_off_and_slow_are_told_apart(gossip_network, monkeypatch):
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
        a._driver.engine._context.awareness.apply(3)
        assert a.trouble()[0] == "slow"
        lag = LoopLag(smoothed=0.5)
        assert b.trouble()[1].startswith("this process is 0.5 s late")


def kind(cluster):
    return (cluster.trouble() or [None])[0]


@pytest.fixture
def on_time(monkeypatch):
    """Report no event loop lag, instead of the real lag of the test machine."""
    monkeypatch.setattr("trio_gossip._runtime.loop_lag.Lag.snapshot", lambda _: LoopLag())


@pytest.mark.long
async def test_of_three_one_is_killed_and_then_another_is_cut_off(gossip_network, on_time):
    async with gossip_network.clusters(*"abc") as (_, b, _):
        await gossip_network.crash("c")
        await gossip_network.run_for(60)
        assert kind(b) is None
        with gossip_network.isolate("b"):
            for seconds in (5, 100):
                await gossip_network.run_for(seconds)
                assert kind(b) == "cut off"
        await b.wait_member("a")
        assert kind(b) != "cut off"


async def test_a_survivor_is_not_cut_off_where_a_host_has_spoken(gossip_network, on_time):
    async with gossip_network.clusters(*"ab") as (a, _):
        await gossip_network.crash("b")
        await gossip_network.run_for(60)
        assert kind(a) is None


async def test_two_that_are_killed_at_once_are_not_taken_for_dead_hosts(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        for name in "bc":
            await gossip_network.crash(name)
        await gossip_network.run_for(100)
        assert [each.why[:16] for each in a.gone()] == 2 * ["its host reports"]


@pytest.mark.long
@pytest.mark.parametrize("detector", ["evidence", "memberlist"])
async def test_cut_off_lasts_until_nobody_is_missed(gossip_network, on_time, detector):
    names = "abcdefgh"
    async with gossip_network.clusters(*names, detector=detector) as (a, *_):
        gossip_network.isolate("a")
        await gossip_network.run_for(20)
        assert kind(a) == "cut off"
        for name in names[1:]:
            await gossip_network.crash(name)
        await gossip_network.run_for(1000)
        assert kind(a) == "cut off"
        for name in names[1:]:
            await a.forget(name)
        assert kind(a) is None


async def test_a_member_that_keeps_no_list_has_nothing_to_forget(gossip_network):
    async with gossip_network.clusters(*"abc") as (a, b, c):
        b._driver.rpc_server.by_name.clear()  # simulate an older version
        await c.leave()
        assert await a.forget("c") == {"a": True, "b": False}
