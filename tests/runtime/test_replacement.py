"""A member is replaced under its own name, while its first process can send but not be reached."""

import random
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from tests.runtime.wrapping import WrappedTransport
from trio_gossip import Address, Config, JoinError, open_cluster

NAME = Address("db.test", 7946)


class Resolving(WrappedTransport):
    def __init__(self, inner, records):
        super().__init__(inner)
        self._records = records

    async def resolve(self, address):
        hosts = self._records.get(address.host, [address.host])
        return [address._replace(host=host) for host in hosts]


class Twins:
    """The processes of the member "db", by host. Each advertises ``NAME``, and offers one job."""

    def __init__(self, network, nursery):
        self._network = network
        self._nursery = nursery
        self._records = {}
        self._scopes = {}
        self.members = {}
        self.runners = set()

    def point_name_at(self, *hosts):
        self._records[NAME.host] = hosts

    def start(self, host):
        self._scopes[host] = trio.CancelScope()
        self._nursery.start_soon(self._run, host)

    def stop(self, host):
        self._scopes[host].cancel()

    async def _run(self, host):
        async def job():
            self.runners.add(host)
            try:
                await trio.sleep_forever()
            finally:
                self.runners.remove(host)

        config = Config.lan(name="db", advertise=NAME, seed=self._network.seed + len(self._scopes))
        transport = Resolving(self._network.transport(host), self._records)
        with self._scopes[host]:
            async with transport, open_cluster(config, transport) as member:
                self.members[host] = member
                with suppress(JoinError):  # the peers may still list the first process
                    await member.join(["a:7946"])
                await member.run_while_owner("billing", job)


@asynccontextmanager
async def open_twins(network, peers):
    async with network.clusters(*peers), trio.open_nursery() as nursery:
        yield Twins(network, nursery)
        nursery.cancel_scope.cancel()


@pytest.mark.history(5, quick=0)
async def test_one_process_runs_the_job_after_a_replacement(gossip_network):
    network = gossip_network
    rng = random.Random(network.seed)
    async with open_twins(network, rng.choice(["a", "ab", "abc"])) as twins:
        twins.point_name_at("old")
        twins.start("old")
        await network.run_for(rng.uniform(10, 60))
        assert twins.runners == {"old"}

        with network.firewall(target="old"):
            await network.run_for(rng.uniform(0, 130))
            twins.point_name_at(*rng.choice([["new"], ["new"], ["new", "old"]]))
            await network.run_for(rng.uniform(0, 30))
            twins.start("new")
            await network.run_for(rng.uniform(5, 90))
        await network.run_for(90)

        assert len(twins.runners) == 1
        for host, member in twins.members.items():
            assert member.local.address.host == host
            if host in twins.runners:
                assert member.is_ready
            else:
                assert not member.is_ready
                assert member.trouble() is not None


@pytest.mark.long
@pytest.mark.parametrize("what_moves", ["a floating address", "the name of a host behind NAT"])
async def test_stopping_the_first_process_leaves_one_runner(gossip_network, what_moves):
    """The manual names these two causes of two runners, and this remedy."""
    network = gossip_network
    network.add_host("old")
    network.add_host("new")
    forwarding = network.virtual_address("public", "old")
    async with open_twins(network, "ab") as twins:
        twins.point_name_at("public")
        twins.start("old")
        await network.run_for(30)

        with network.firewall(target="old"):
            await network.run_for(45)
            forwarding.end()
            address = "public" if what_moves == "a floating address" else "other-public"
            network.virtual_address(address, "new")
            twins.point_name_at(address)
            twins.start("new")
            await network.run_for(60)
        await network.run_for(60)
        assert twins.runners == {"old", "new"}

        twins.stop("old")
        await network.run_for(30)
        assert twins.runners == {"new"}
        assert twins.members["new"].is_ready
        await network.cluster_of("a").ping("db")
