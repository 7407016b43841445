"""An agent that could ask nobody for the keys does not pass its empty copy off as the cluster's."""

from contextlib import asynccontextmanager

import pytest
import trio

from trio_gossip import PeerUnreachableError, open_member
from trio_gossip._runtime.stand_in import TEST_MACHINE, find_runner
from trio_gossip.cli.agent.agent import _Agent
from trio_gossip.cli.agent.command import _agent_settings
from trio_gossip.cli.terminal import Stop

pytestmark = pytest.mark.long

OLD = "10.1.0.1"
NEW = "10.1.0.2"
STORE = "keys.db"


class Agent(_Agent):
    """An agent that hands its member to the test, and reads no input."""

    async def start(self, *, task_status):
        self._task_status = task_status
        await self.run()

    async def _take_part(self, cluster, nursery):
        self._task_status.started(cluster)
        return await super()._take_part(cluster, nursery)

    async def _broadcast_input(self, cluster):
        pass


def agent(**options):
    @asynccontextmanager
    async def open_agent():
        given = TEST_MACHINE.get().adjust({"bind": "0.0.0.0:7946", "join": ["seeds"]} | options)
        if "snapshot" in options:  # the kit drops it, because it is a real file
            given["snapshot"] = options["snapshot"]
        changes = {setting: given.pop(setting) for setting in ("seed", "incarnation")}
        settings = _agent_settings(given | {"plain": True, "control": False, "changes": changes})
        async with trio.open_nursery() as nursery:
            yield await nursery.start(Agent(settings, Stop()).start)
            nursery.cancel_scope.cancel()

    async def main(_name):
        async with find_runner()(open_agent):
            await trio.sleep_forever()

    return main


def worker(**options):
    async def main(name):
        async with open_member(name, **{"join": ["seeds"], "plain": True} | options):
            await trio.sleep_forever()

    return main


@pytest.fixture
def network(gossip_network):
    for host in (OLD, NEW):
        gossip_network.add_host(host)
    gossip_network.set_name("seeds", OLD)
    return gossip_network


def dns_outage(network):
    return network.unresolvable("seeds", temporary=True, source=NEW)


@pytest.mark.parametrize("age", [0, 90])
async def test_a_worker_beside_an_agent_without_keys_reads_only_once_dns_is_back(network, age):
    async with network.programs(worker(), "old", host=OLD) as (old,):
        old.shared.set("revoked", b"yes")
        outage = dns_outage(network)
        async with network.programs(agent(), "agent", host=NEW) as (member,):
            await network.run_for(age)
            async with network.programs(worker(), "new", host=NEW) as (new,):
                await network.run_for(90)
                assert len(new.members()) == 2
                for each in (member, new):
                    with pytest.raises(PeerUnreachableError, match="DNS gives no answer"):
                        each.shared.get("revoked")
                assert not member.is_ready

                outage.end()
                await network.run_for(10)
                for each in (member, new):
                    assert (each.is_ready, each.shared.get("revoked")) == (True, b"yes")


async def test_an_agent_with_saved_keys_serves_them_without_dns(network):
    async with network.programs(agent(store=STORE), "agent", host=NEW) as (member,):
        await network.run_for(10)
        member.shared.set("revoked", b"yes")
        await member.confirm()
        await network.crash("agent")
        dns_outage(network)
        member = await network.restart("agent")
        await network.run_for(40)
        assert member.is_ready
        async with network.programs(worker(), "new", host=NEW) as (new,):
            assert new.shared.get("revoked") == b"yes"


@pytest.mark.parametrize("join", [[], [OLD]], ids=str)
async def test_the_first_agent_of_a_quorum_reads_once_it_has_the_quorum(network, join):
    quorum = [OLD, NEW]
    async with network.programs(agent(join=join, quorum=quorum), "agent", host=NEW) as (member,):
        await network.run_for(15)
        member.shared.set("flag", b"on")
        with pytest.raises(PeerUnreachableError, match="no quorum"):
            member.shared.get("flag")
        async with network.programs(worker(join=[NEW], quorum=quorum), "old", host=OLD):
            await network.run_for(10)
            assert member.shared.get("flag") == b"on"


@pytest.mark.parametrize("join", [[], ["10.1.0.2:7000"]], ids=str)
async def test_an_agent_reads_only_once_it_has_searched_its_snapshot(network, join, tmp_path):
    snapshot = tmp_path / "members"
    async with network.programs(worker(), "old", host=OLD) as (old,):
        old.shared.set("revoked", b"yes")
        snapshot.write_text(f"{old.local.address} old\n")
        pause = network.pause("old")
        program = agent(join=join, snapshot=str(snapshot))
        async with network.programs(program, "agent", host=NEW) as (member,):
            await network.run_for(3)
            with pytest.raises(PeerUnreachableError, match="not had the cluster's keys"):
                member.shared.get("revoked")
            pause.end()
            await network.run_for(3)
            assert member.shared.get("revoked") == b"yes"


async def test_a_neighbour_with_the_keys_makes_up_for_dns(network):
    async with network.programs(worker(bind="0.0.0.0:7947"), "first", host=NEW) as (first,):
        first.shared.set("revoked", b"yes")
        dns_outage(network)
        async with network.programs(agent(), "agent", host=NEW) as (member,):
            await first.join([f"{NEW}:7946"])
            await network.run_for(40)
            assert (member.is_ready, member.shared.get("revoked")) == (True, b"yes")


@pytest.mark.parametrize("join", [[], ["gone"], [OLD], ["seeds", NEW]], ids=str)
async def test_a_first_agent_becomes_ready_alone_and_lets_a_worker_read(network, join):
    network.unresolvable("gone")
    dns_outage(network)
    async with network.programs(agent(join=join), "agent", host=NEW) as (member,):
        await network.run_for(40)
        assert (member.is_ready, member.shared.get("revoked")) == (True, None)
        async with network.programs(worker(join=join), "new", host=NEW) as (new,):
            assert new.shared.get("revoked") is None
