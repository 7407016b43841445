"""Which troubles a lease hides, and when the lack of one is no trouble."""

import pytest

from trio_gossip import LoopLag
from trio_gossip._api.status import read_status
from trio_gossip.web._reports import status_record


@pytest.fixture(autouse=True)
def no_loop_lag(monkeypatch):
    """Keep a busy machine from adding the trouble "slow"."""
    monkeypatch.setattr("trio_gossip._runtime.loop_lag.Lag.snapshot", lambda _: LoopLag())


def kinds(member):
    return [trouble["kind"] for trouble in status_record(read_status(member))["troubles"]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("quorum", "expected"),
    [
        pytest.param("", ["cut off"], id="no quorum is configured"),
        pytest.param("a", [], id="its own vote keeps the lease"),
        pytest.param("b", ["no quorum", "cut off"], id="the only voter is unreachable"),
    ],
)
async def test_a_member_without_responses_is_cut_off_unless_it_holds_the_lease_and_never_slow(
    gossip_network, quorum, expected
):
    async with gossip_network.clusters("a", "b", "c", quorum=quorum) as (a, _, _):
        with gossip_network.isolate("a"):
            await gossip_network.run_for(10)
            # This score (SLOW_SCORE) would mean "slow" if any peer responded.
            assert a.health_score >= 3
            assert kinds(a) == expected


@pytest.mark.long
async def test_a_member_whose_peers_respond_late_is_slow(gossip_network, monkeypatch):
    async with gossip_network.clusters("a", "b") as (a, _):
        assert kinds(a) == []
        monkeypatch.setattr("trio_gossip.engine.Engine.health_score", 3)
        assert kinds(a) == ["slow"]


async def test_a_silent_host_is_trouble_only_between_the_start_and_the_leave(gossip_network):
    """The only voter, b, never starts."""
    async with gossip_network.cluster("a", quorum="b") as a:
        assert kinds(a) == []
        await gossip_network.run_for(5)
        assert kinds(a) == ["no quorum"]
        await a.leave()
        assert kinds(a) == []


@pytest.mark.long
async def test_a_lease_that_is_about_to_return_asks_for_no_check_of_the_hosts(gossip_network):
    async with gossip_network.clusters("a", "b", quorum="b") as (a, _):
        with gossip_network.isolate("a"):
            await gossip_network.run_for(5)
            assert "check that each listed host" in a.trouble()[1]
        # Small steps catch the moment between the voter's first response and the new lease.
        for _ in range(100):
            await gossip_network.run_for(0.05)
            if "only just begun to respond" in a.trouble()[1]:
                break
        assert a.trouble()[1].endswith("only just begun to respond")
