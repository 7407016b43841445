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
                with pytest.raises(PeerUnreachableError, match="DNS gives no answer"):
                    new.shared.get("revoked")
                assert not member.is_ready
                assert member.shared.get("revoked") is None  # it always reads its own copy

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
        assert member.is_ready
        async with network.programs(worker(join=join), "new", host=NEW) as (new,):
            assert new.shared.get("revoked") is None
