"""On the memberlist and Serf protocols, a member joins only the seeds that it was given."""

import pytest
import trio

from trio_gossip import Config, JoinError, NameConflict, open_cluster, open_member
from trio_gossip._bootstrap import ports
from trio_gossip._bootstrap.first_join import first_join

HERE = "127.0.0.1"


def config_for(wire):
    return Config.lan(name="x", wire=wire, leave_linger=0.0)


def names(cluster):
    return sorted(member.name for member in cluster.members())


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize(
    ("first", "second"),
    [("serf", "serf"), ("memberlist", "memberlist"), ("serf", "native"), ("native", "serf")],
)
async def test_a_member_on_the_same_host_is_not_joined_automatically(
    set_default_ports, first, second
):
    async with open_member("a", f"{HERE}:0", config=config_for(first), plain=True) as a:
        set_default_ports(a.local.address.port)
        async with open_member("b", HERE, config=config_for(second), plain=True) as b:
            assert (names(a), names(b)) == (["a"], ["b"])


@pytest.mark.parametrize("wire", ["native", "memberlist", "serf"])
def test_the_default_port_is_tried_first_on_every_wire(wire):
    assert ports.find_ports(HERE, config_for(wire))[:2] == [7946, 17946]
    assert ports.find_ports(f"{HERE}:7946", config_for(wire)) == [7946]


@pytest.mark.long
@pytest.mark.sockets
async def test_workers_on_fallback_ports_reject_joins_from_unknown_members(set_default_ports):
    config = config_for("memberlist")
    async with open_member("seed", f"{HERE}:0", config=config) as seed:
        set_default_ports(seed.local.address.port)
        async with (
            open_member("a", HERE, join=[seed.local.address], config=config) as a,
            open_member("b", HERE, join=[seed.local.address], config=config) as b,
        ):
            assert names(b) == ["a", "b", "seed"]
            with pytest.raises(JoinError, match="a knows none of the 1 members"):
                async with open_member("x", f"{HERE}:0", join=[a.local.address], config=config):
                    raise AssertionError("the block must not be entered")
            assert a.member("x") is None


@pytest.mark.long
@pytest.mark.parametrize("wire", ["native", "memberlist"])
async def test_accept_joins_false_admits_known_members_and_rejects_others(gossip_network, wire):
    async with (
        gossip_network.cluster("seed", wire=wire) as seed,
        gossip_network.cluster("a", join="seed", wire=wire, accept_joins=False) as a,
        gossip_network.cluster("x", wire=wire) as stranger,
    ):
        await seed.join([a.local.address])
        with pytest.raises(JoinError, match="a knows none"):
            await stranger.join([a.local.address])
        assert (names(a), names(stranger)) == (["a", "seed"], ["x"])


@pytest.mark.long
@pytest.mark.parametrize("wire", ["memberlist", "serf"])
async def test_a_restart_on_another_port_joins_once_its_name_is_released(
    gossip_network, wire, caplog
):
    async with gossip_network.clusters("a", "b", "c", wire=wire) as (a, *_):
        b = await gossip_network.restart("b", port=8000, join=())
        await first_join(b, [a.local.address], pytest.fail)
        assert "and is released in about half a minute; retrying in the" in caplog.text
        await gossip_network.run_for(60)
        assert a.member("b").address.port == 8000
        assert names(b) == ["a", "b", "c"]


@pytest.mark.long
@pytest.mark.sockets
async def test_a_name_held_by_a_live_process_raises_join_error():
    config, where = config_for("memberlist"), f"{HERE}:0"
    async with (
        open_member("a", where, config=config) as a,
        open_member("b", where, join=[a.local.address], config=config) as b,
    ):
        with pytest.raises(JoinError, match="the name b is taken"):
            async with open_member(
                "b", where, join=[a.local.address, b.local.address], config=config
            ):
                raise AssertionError("the block must not be entered")


@pytest.mark.long
async def test_a_name_conflict_is_reported_when_the_isolated_holder_returns(gossip_network, caplog):
    config = Config.lan(name="b", wire="memberlist")
    async with (
        gossip_network.clusters("a", "b", wire="memberlist") as (a, _),
        gossip_network.transport("10.9.9.9") as transport,
        open_cluster(config, transport) as twin,
    ):
        fault = gossip_network.isolate("b")
        await first_join(twin, [a.local.address], pytest.fail)
        fault.end()
        with twin.events() as events, trio.fail_after(60):
            assert isinstance(await anext(events), NameConflict)
        assert "the name b is used at both" in caplog.text
