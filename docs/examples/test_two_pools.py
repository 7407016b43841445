"""Tests of the two pools: two data centres in one process, in virtual time."""

import pytest
import trio
from two_pools import connect, roles_of

from trio_gossip import AnswerError, Config, open_cluster

WAN_PORT = 7947


def member_of_lan(name):
    """Return a member's config: ``ams-web-1`` is in the data centre ams and has the role web."""
    datacentre, role, _ = name.split("-")
    return Config.lan(name=name, cluster=datacentre, tags={"role": role})


async def serve(network, lan, task_status):
    """Join the WAN pool from the same host as a LAN member."""
    name = lan.local.name
    tags = {"dc": name.partition("-")[0]}
    config = Config.wan(name=name, cluster="wan", tags=tags, seed=network.seed, incarnation=1)
    async with (
        network.transport(name, WAN_PORT) as transport,
        open_cluster(config, transport) as wan,
    ):
        await wan.join([f"ams-server-1:{WAN_PORT}"])
        connect(lan, wan)
        task_status.started()
        await trio.sleep_forever()


@pytest.fixture
async def webs(gossip_network, nursery):
    """Yield a web member of each data centre. Two servers in ams and one in nyc form the WAN."""
    ams = ("ams-server-1", "ams-server-2", "ams-web-1")
    nyc = ("nyc-server-1", "nyc-web-1", "nyc-db-1")
    async with (
        gossip_network.clusters(*ams, config=member_of_lan) as (one, two, _),
        gossip_network.clusters(*nyc, config=member_of_lan) as (three, _, _),
    ):
        for lan in (one, two, three):
            await nursery.start(serve, gossip_network, lan)
        yield [gossip_network.cluster_of(name) for name in ("ams-web-1", "nyc-web-1")]


async def test_a_call_crosses_from_one_data_centre_to_the_other(gossip_network, webs):
    await gossip_network.run_for(5)
    in_ams, in_nyc = webs
    assert await roles_of(in_ams, "nyc") == ["db", "server", "web"]
    assert await roles_of(in_nyc, "ams") == ["server", "web"]


async def test_a_call_to_the_other_side_of_a_partition_fails(gossip_network, webs):
    in_ams, _ = webs
    sides = [[name for name in gossip_network.running if name[:3] == dc] for dc in ("ams", "nyc")]
    with gossip_network.partitioned(*sides):
        await gossip_network.run_for(45)
        with pytest.raises(AnswerError, match="no live member has the tag"):
            await roles_of(in_ams, "nyc")
        await gossip_network.crash("nyc-db-1")
    await gossip_network.run_for(30)
    assert await roles_of(in_ams, "nyc") == ["server", "web"]
