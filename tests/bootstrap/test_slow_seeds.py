"""A join that outlasts ``start_timeout`` goes on. These tests run in virtual time."""

from contextlib import asynccontextmanager

import pytest
import trio

from trio_gossip import MemberState, open_member
from trio_gossip._runtime.join import Joiner

LOOKUP_SECONDS = 5
IMPATIENT = {"start_timeout": 1.9}


@pytest.fixture
def behind_slow_dns(gossip_network):
    @asynccontextmanager
    async def start(**settings):
        """Yield a seed, and a member that started while the lookup of that seed hung."""
        gossip_network.set_name("seed.example", "a", delay=LOOKUP_SECONDS)
        async with gossip_network.cluster("a", cluster="shop") as seed:
            began = trio.current_time()
            async with open_member("b", join=["seed.example"], **IMPATIENT, **settings) as member:
                assert trio.current_time() - began <= 2
                assert len(member.members()) == 1
                yield seed, member

    return start


@pytest.mark.long
async def test_a_slow_join_continues_in_the_background_and_jobs_wait_for_it(behind_slow_dns):
    seen = []

    async def job():
        seen.append(len(member.members()))
        nursery.cancel_scope.cancel()

    async with behind_slow_dns() as (_, member), trio.open_nursery() as nursery:
        with trio.fail_after(120):
            await member.run_while_owner("report", job)
    assert seen == [2]


@pytest.mark.long
async def test_a_late_refusal_is_logged(behind_slow_dns, caplog):
    async with behind_slow_dns(cluster="bank"):
        await trio.sleep(LOOKUP_SECONDS)
    (error,) = [each for each in caplog.records if each.levelname == "ERROR"]
    assert "belongs to the cluster 'shop'" in error.getMessage()


@pytest.mark.long
async def test_a_late_seed_lookup_does_not_rejoin_a_member_that_left(behind_slow_dns):
    async with behind_slow_dns() as (seed, member):
        await member.leave()
        await trio.sleep(6 * LOOKUP_SECONDS)
        assert member.local.state is MemberState.LEFT
        assert len(seed.members()) == 1


@pytest.mark.long
async def test_a_refusal_by_a_seed_that_was_down_at_first_is_logged(gossip_network, caplog):
    async with open_member("b", join=["a"], cluster="bank"):
        await trio.sleep(20)
        caplog.clear()
        async with gossip_network.cluster("a", cluster="shop"):
            await trio.sleep(60)
    assert "belongs to the cluster 'shop'" in caplog.text


@pytest.mark.sockets
@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.long
async def test_a_silent_local_member_and_a_silent_seed_share_one_timeout(
    monkeypatch, set_default_ports
):
    began = []

    async def find_no_neighbours(_):
        began.append(trio.current_time())
        await trio.sleep_forever()

    monkeypatch.setattr(Joiner, "join_neighbours", find_no_neighbours)
    with trio.socket.socket() as silent:
        await silent.bind(("127.0.0.1", 0))
        silent.listen()
        set_default_ports(port := silent.getsockname()[1])
        seeds = [f"127.0.0.1:{port}"]
        async with open_member("b", "127.0.0.1", cluster="shop", join=seeds, **IMPATIENT):
            assert trio.current_time() - began[0] <= 2


@pytest.mark.long
async def test_a_script_that_publishes_and_exits_waits_for_its_join(behind_slow_dns, caplog):
    async with behind_slow_dns() as (seed, script):
        with seed.subscribe("news") as messages:
            await trio.sleep(0.1)
            script.publish("news", b"hello")
            await script.leave()
            with trio.fail_after(1):
                assert (await anext(messages)).payload == b"hello"
    assert "not delivered" not in caplog.text


async def test_a_script_without_data_does_not_wait_for_its_join(behind_slow_dns):
    async with behind_slow_dns() as (seed, script):
        await script.leave()
        assert len(seed.members(all=True)) == 1
