"""``--snapshot``: a restarted agent finds the cluster while all seeds are gone."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.cli.processes import agent, refusal
from trio_gossip import Config, JoinError, MemberState, open_cluster
from trio_gossip._bootstrap.snapshot import Snapshot
from trio_gossip._bootstrap.snapshot_format import HEAD, _format_name

pytestmark = pytest.mark.usefixtures("in_this_thread")


@pytest.fixture
def in_this_thread(monkeypatch, request):
    """Run thread work inline, because virtual time does not wait for threads."""

    async def run_sync(function, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    if "gossip_network" in request.fixturenames:
        monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)


@pytest.fixture
def file(tmp_path):
    return tmp_path / "members"


def names_in(file):
    return list(Snapshot(str(file))._known)


@asynccontextmanager
async def restarted(network, file, **changes):
    snapshot = Snapshot(str(file))
    async with (
        network.transport("10.9.9.9") as transport,
        open_cluster(Config.lan(name="me", **changes), transport) as me,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(snapshot.keep, me)
        nursery.start_soon(snapshot.find, me)
        yield me
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_members_are_found_from_a_snapshot_from_windows(gossip_network, file, encoding):
    async with gossip_network.clusters("a", "köln") as (_, b):
        dead = "".join(f"10.8.0.{n}:7946 gone {n}\r\n" for n in range(1, 41))
        text = f"# für später\r\n\r\n{dead}  {b.local.address}\tköln  # the seed \r\n"
        file.write_bytes(text.encode(encoding))
        async with restarted(gossip_network, file) as me:
            await gossip_network.run_for(10)
            assert len(me.members()) == 3
            assert sorted(names_in(file)[:2]) == ["a", "köln"]
            assert len(names_in(file)) == 42


@pytest.mark.long
async def test_a_different_member_at_a_saved_address_is_not_joined(gossip_network, file):
    async with gossip_network.clusters("stranger") as (stranger,):
        file.write_text(f"{HEAD}\n{stranger.local.address} a\n")
        async with restarted(gossip_network, file) as me:
            await gossip_network.run_for(100)
            assert len(me.members()) == len(stranger.members()) == 1
            assert names_in(file) == ["a"], "an agent without peers must keep its saved members"


@pytest.mark.long
async def test_saved_members_are_retried_and_failed_members_stay_saved(gossip_network, file):
    async with gossip_network.clusters("a", "b") as (a, _):
        file.write_text(f"{a.local.address} a\n")
        fault = gossip_network.isolate("a")
        async with restarted(gossip_network, file) as me:
            await gossip_network.run_for(100)
            fault.end()
            await me.wait_member("b")
            await gossip_network.crash("a")
            await gossip_network.run_for(100)
            assert sorted(names_in(file)) == ["a", "b"]


@pytest.mark.long
@pytest.mark.parametrize("wire", ["native", "memberlist"])
async def test_partitions_that_start_separately_merge_through_the_snapshot(
    gossip_network, file, wire
):
    async with (
        gossip_network.clusters("a", wire=wire) as (a,),
        gossip_network.clusters("c", "d", wire=wire) as (c, d),
    ):
        file.write_text("".join(f"{each.local.address} {each.local.name}\n" for each in (a, c, d)))
        faults = [gossip_network.isolate(name) for name in "cd"]
        async with restarted(gossip_network, file, wire=wire) as me:
            await gossip_network.run_for(100)
            assert {member.name for member in me.members()} == {"a", "me"}
            assert sorted(names_in(file)) == ["a", "c", "d"]
            for fault in faults:
                fault.end()
            await gossip_network.run_for(100)
            assert len(a.members()) == len(d.members()) == 4
            assert "missing" not in file.read_text()


@pytest.mark.long
async def test_a_missing_member_expires_after_rejoin_memory_across_restarts(gossip_network, file):
    async with gossip_network.clusters("a") as (a,):
        file.write_text(f"{a.local.address} a\n10.8.0.1:7946 far\n")
        async with restarted(gossip_network, file, rejoin_memory=240.0):
            await gossip_network.run_for(170)
        assert "far  # missing for 2 min" in file.read_text()
        async with restarted(gossip_network, file, rejoin_memory=240.0):
            await gossip_network.run_for(170)
        assert names_in(file) == ["a"]


@pytest.mark.long
async def test_saved_members_do_not_expire_while_the_agent_has_no_peers(gossip_network, file):
    file.write_text("10.8.0.1:7946 far\n")
    async with restarted(gossip_network, file, rejoin_memory=10.0):
        await gossip_network.run_for(100)
    assert names_in(file) == ["far"]


@pytest.mark.long
async def test_members_that_left_or_were_forgotten_are_dropped(gossip_network, file):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):
        file.write_text(f"{a.local.address} a\n10.8.0.1:7946 far\n")
        async with restarted(gossip_network, file):
            await gossip_network.run_for(5)
            await b.leave()
            await gossip_network.crash("c")
            await gossip_network.run_for(30)
            assert sorted(names_in(file)) == ["a", "c", "far"]
            assert (await a.forget("far"))["me"] is True
            await a.forget("c")
            await gossip_network.run_for(2)
            assert names_in(file) == ["a"]


@pytest.mark.long
async def test_members_that_are_stopped_together_stay_in_the_file(gossip_network, file):
    async with gossip_network.clusters("a") as (a,):
        file.write_text(f"{a.local.address} a\n")
        async with restarted(gossip_network, file) as me:
            await gossip_network.run_for(5)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(me.leave)
                nursery.start_soon(a.leave)
            await gossip_network.run_for(2)
            assert me.member("a").state is MemberState.LEFT
            assert names_in(file) == ["a"]


@pytest.mark.long
async def test_live_members_displace_missing_ones_in_a_full_snapshot(
    gossip_network, file, monkeypatch
):
    monkeypatch.setattr("trio_gossip._bootstrap.snapshot.MEMBERS_MAX", 2)
    async with gossip_network.clusters("a", "b") as (a, _):
        file.write_text(f"10.8.0.1:7946 far\n{a.local.address} a\n")
        async with restarted(gossip_network, file):
            await gossip_network.run_for(5)
            assert sorted(names_in(file)) == ["a", "b"]


@pytest.mark.long
async def test_a_failed_snapshot_write_is_logged_once_and_retried(gossip_network, tmp_path, caplog):
    file = tmp_path / "folder" / "members"
    file.parent.mkdir()
    async with gossip_network.clusters("a") as (a,), restarted(gossip_network, file) as me:
        file.parent.rmdir()
        await me.join([a.local.address])
        await gossip_network.run_for(20)
        assert caplog.text.count("cannot write snapshot") == 1
        file.parent.mkdir()
        await gossip_network.run_for(2)
        assert [*file.parent.iterdir()] == [file]
        assert names_in(file) == ["a"]


@pytest.mark.long
async def test_a_seed_that_is_in_the_snapshot_too_stays_a_seed(gossip_network, file):
    async with gossip_network.clusters("a") as (a,):
        file.write_text(f"{a.local.address} a\n")
        fault = gossip_network.isolate("a")
        async with restarted(gossip_network, file) as me:
            with pytest.raises(JoinError):
                await me.join([a.local.address])
            fault.end()
            await me._joiner.visit(a.local.address)
            await a.leave()
            await gossip_network.restart("a", join=())
            await me.wait_member("a")


@pytest.mark.parametrize("name", [" ", "a ", "#1", "a #1", '"a"', '"', "a#1", "a b", "a\\"])
def test_unusual_member_names_round_trip_through_the_snapshot(file, name):
    file.write_text(f"10.0.0.1:7946 {_format_name(name)}\n")
    assert list(Snapshot(str(file))._known) == [name]


@pytest.mark.long
def test_an_invalid_snapshot_file_is_rejected_and_not_modified(file, tmp_path):
    def error_for(path):
        return refusal("agent", "--bind", "127.0.0.1:0", "--snapshot", path, "--check-config")

    for line in ('bind = "10.0.0.1"', "10.0.0.1:7946", "dear reader", "10.0.0.1:0 a"):
        file.write_text(f"\n{line}")
        assert f"{file}:2: expected HOST:PORT NAME" in error_for(file)
        assert file.read_text() == f"\n{line}"
    assert "not a regular file" in error_for(tmp_path)
    assert "not a regular file" in error_for("/dev/null")
    assert "not a writable directory" in error_for(tmp_path / "missing" / "members")


@pytest.mark.long
@pytest.mark.sockets
async def test_an_agent_rejoins_from_its_snapshot_while_its_seed_is_down(file):
    async with agent("seed", "--no-control") as (seed, at):
        options = ("--no-control", "--join", at)
        async with agent("b", *options) as (b, _):
            await seed.member_event("member_joined", "b")
            async with agent("c", *options, "--snapshot", str(file)) as (c, _):
                await c.member_event("member_joined", "b")
                c.process.terminate()
                assert await c.end() == 0
            seed.process.kill()
            await b.member_event("member_failed", "seed")
            async with agent("c", *options, "--snapshot", str(file)) as (c, _):
                await c.member_event("member_joined", "b")
