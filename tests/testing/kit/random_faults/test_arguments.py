"""The arguments of ``random_faults``, and the mistakes that it refuses."""

import pytest

from tests.testing.kit.random_faults.programs import NAMES, ON_BOTH, idle, reported
from tests.testing.kit.random_faults.scripted import plan, script
from trio_gossip.testing.kit.fault_access import FaultAccess
from trio_gossip.testing.kit.random_faults.block import RandomFaults


@pytest.mark.parametrize(
    ("kinds", "options", "text"),
    [
        (["isolate"], {}, "unknown fault 'isolate'; pass separate names from crash, "),
        ([["crash"]], {}, r"unknown fault \['crash'\]"),
        (["crash"], {"up_to": {"pause": 1}}, "up_to limits 'pause', but the faults are crash"),
        (["crash"], {"up_to": {"crash": 0}}, "must be seconds above 0, not 0"),
        (["crash"], {"up_to": {"crash": "5"}}, "must be seconds above 0, not '5'"),
        (["crash"], {"up_to": {"crash": float("inf")}}, "must be seconds above 0"),
        ([], {"up_to": {"slow": float("nan")}}, "must be seconds above 0"),
        (["crash"], {"at_once": 0}, "at_once must be an integer of 1 or more"),
        (["crash"], {"at_once": 1.5}, "at_once must be an integer of 1 or more"),
        (["crash"], {"members": []}, "no member to hit"),
        (["crash"], {"members": "b"}, "unknown host 'b'"),
        (["crash", "cut"], {}, "'cut' needs two hosts"),
    ],
)
async def test_a_mistaken_argument_is_refused_at_once(gossip_network, kinds, options, text):
    async with gossip_network.clusters("a"):
        with pytest.raises(ValueError, match=text):
            await gossip_network.random_faults(*kinds, **options).__aenter__()


async def test_a_share_of_lost_packets_above_one_is_refused(gossip_network):
    async with gossip_network.clusters("a", "b"):
        with pytest.raises(ValueError, match="at most 1, not 30"):
            await gossip_network.random_faults("lossy", up_to={"lossy": 30}).__aenter__()


def default_kinds(network, members=None):
    names = network._names_to_hit(members)
    return list(RandomFaults(FaultAccess(network), (), names, 1, {}, whole_hosts=False)._limits)


async def test_only_programs_are_stopped_by_default(gossip_network):
    usual = ["pause", "partition", "cut", "slow"]
    async with gossip_network.clusters("x", "y"):
        assert default_kinds(gossip_network) == usual
        async with gossip_network.programs(idle, "a"):
            assert default_kinds(gossip_network) == ["crash", "terminate", *usual]
            assert default_kinds(gossip_network, ["a", "x"]) == usual


async def test_a_lone_host_gets_no_faults_of_links_by_default(gossip_network):
    async with gossip_network.clusters("a"):
        assert default_kinds(gossip_network) == ["pause"]


@pytest.mark.long
async def test_a_client_is_spared_and_a_later_program_is_not(gossip_network, monkeypatch):
    script(monkeypatch, plan("pause", victims=3))
    async with (
        gossip_network.programs(idle, "a"),
        gossip_network.cluster("client", join="a"),
        gossip_network.random_faults(at_once=3),
        gossip_network.programs(idle, "b"),
    ):
        await gossip_network.run_for(5)
    assert "pause a, b for" in reported(gossip_network).replace("b, a", "a, b")


@ON_BOTH
def test_a_block_without_a_fault_raises(new_network):
    network = new_network()

    async def play():
        async with network.clusters("a"), network.random_faults():
            await network.run_for(0.1)

    with pytest.raises(RuntimeError, match=r"tested nothing: let its workload last 5 virtual"):
        network.run(play)


@ON_BOTH
def test_an_error_of_the_workload_is_raised_as_it_is(new_network):
    network = new_network()

    async def play():
        async with network.clusters("a"), network.random_faults():
            raise KeyError("order")

    with pytest.raises(KeyError, match="order"):
        network.run(play)


@pytest.mark.long
@ON_BOTH
def test_a_second_block_may_follow_the_first_but_not_run_inside_it(new_network):
    network = new_network()

    async def play():
        async with network.programs(idle, *NAMES):
            for _ in range(2):
                async with network.random_faults("crash"):
                    with pytest.raises(RuntimeError, match="use one at a time"):
                        await network.random_faults("pause").__aenter__()
                    await network.run_for(5)

    network.run(play)
    assert {1, 101} <= {fault.number for fault in network._drawn.injected}
