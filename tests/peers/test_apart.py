"""Go clusters do not merge, and labels control admission, as the Go peers' member lists show."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from tests.peers.programs import (
    PORT,
    alertmanager,
    needs_alertmanager,
    needs_serf,
    new_host,
    serf,
    until,
)
from trio_gossip import Config, open_member
from trio_gossip._model import seeds

pytestmark = pytest.mark.peers

SERF = Config.lan(name="py", wire="serf")
MEMBERLIST = Config.lan(name="py", wire="memberlist")


@needs_serf
async def test_a_serf_agent_on_the_same_host_is_not_merged_into_the_joined_cluster(tmp_path):
    assert PORT in seeds.NEXT_PORTS, "the agent must use a port that is searched for neighbours"
    async with (
        serf("here", tmp_path) as here,
        serf("wanted", tmp_path) as wanted,
        open_member("py", here.host, join=[wanted.address], config=SERF),
    ):
        await until(lambda: wanted.sees("py"))
        assert set(wanted.members()) == {"wanted", "py"}
        assert set(here.members()) == {"here"}
        assert here.complaints() == []


@needs_alertmanager
async def test_workers_of_two_clusters_share_a_host(tmp_path):
    host = new_host()
    async with (
        alertmanager("staging", tmp_path) as staging,
        alertmanager("production", tmp_path) as production,
        open_member("one", host, join=[staging.address], config=MEMBERLIST),
        open_member("two", host, join=[production.address], config=MEMBERLIST),
    ):
        await until(lambda: "one" in staging.peers() and "two" in production.peers())
        assert len(staging.peers()) == len(production.peers()) == 2


@needs_serf
async def test_a_join_from_an_agent_of_another_serf_cluster_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(seeds, "NEXT_PORTS", [PORT + 1])
    async with (
        serf("staging", tmp_path) as staging,
        serf("production", tmp_path) as production,
        open_member("py", new_host(), join=[production.address], config=SERF) as member,
    ):
        # Serf uses the same push/pull to reconnect to a failed member.
        await trio.to_thread.run_sync(staging.ask, "join", str(member.local.address))
        await until(lambda: production.sees("py"))
        assert member.statistics().engine.counters["refused_cluster"] == 1
        assert set(staging.members()) == {"staging"}
        assert set(production.members()) == {"production", "py"}


@needs_alertmanager
async def test_a_member_with_a_label_stays_out_of_a_cluster_without_one(tmp_path):
    async with alertmanager("a1", tmp_path) as peer:
        start = partial(open_member, bind=f"{new_host()}:0", join=[peer.address], config=MEMBERLIST)
        async with start("labelled", label="monitoring/main"), start("plain"):
            await until(lambda: "plain" in peer.peers())
            assert "labelled" not in peer.peers()


@needs_alertmanager
async def test_only_a_member_with_the_same_label_joins_a_labelled_alertmanager(tmp_path):
    command = ["prometheus-alertmanager", "--help"]
    usage = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    if b"cluster.label" not in usage.stdout + usage.stderr:
        # A release may skip this too, because neither Debian 12 nor conda-forge has that version.
        pytest.skip("needs Alertmanager 0.26 or later")
    async with alertmanager("a1", tmp_path, "--cluster.label=monitoring/main") as peer:
        start = partial(open_member, bind=f"{new_host()}:0", join=[peer.address], config=MEMBERLIST)
        async with (
            start("plain"),
            start("other", label="monitoring/other"),
            start("py", label="monitoring/main") as member,
        ):
            await until(lambda: "py" in peer.peers())
            assert peer.peers() == {each.name for each in member.members()}
            assert len(peer.peers()) == 2
