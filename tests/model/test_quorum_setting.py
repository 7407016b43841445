"""The forms and the validation of the setting ``quorum``."""

import attrs
import pytest

from trio_gossip import Address, Config, ConfigError
from trio_gossip.testing import Simulation
from trio_gossip.testing.scenarios.scenario import Scenario, ScenarioError


@pytest.mark.parametrize(
    "given",
    [["a", "b"], ("a", "b"), "a,b", " a , b, ", "a b\n", ["a, b"], ["a", " b"], '["a","b"]'],
)
def test_the_hosts_are_split_as_seeds_are(given):
    config = Config(name="x", quorum=given)
    assert config.quorum == ("a", "b")
    assert attrs.evolve(config) == config


@pytest.mark.parametrize("given", [[], (), "", " \n"])
def test_a_blank_value_means_no_quorum(given):
    assert Config(name="x", quorum=given) == Config(name="x")


@pytest.mark.parametrize(
    "hosts",
    [["nowhere.invalid"], ["localhost", "127.0.0.1"], ["fd00::1", "[fd00::2]"], ["dns+a", "b_c"]],
)
def test_what_only_a_lookup_can_judge_is_accepted(hosts):
    assert Config(name="x", quorum=hosts).quorum == tuple(hosts)


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        (["web-1", "web-2", "WEB-1"], "'WEB-1' is listed twice"),
        (["web-1:7946"], "has a port"),
        (["[fd00::1]:7000"], "has a port"),
        (["dnssrv+_gossip._udp.example"], "names SRV records"),
        (["web-1", ""], "an entry is empty"),
        (",", "an entry is empty"),
        (["10.0.1"], "not a valid IP address"),
        (["0.0.0.0"], "not an address that can be dialled"),
        ("2", "has a number for a host"),
        *((wrong, "must be a list of host") for wrong in (2, True, None, b"a", [1], {"a": 1})),
        ([Address("a", 7946)], "must be a list of host"),
    ],
)
def test_what_can_never_be_one_vote_is_refused(given, reason):
    with pytest.raises(ConfigError, match=f"^quorum: .*{reason}"):
        Config(name="x", quorum=given)


@pytest.mark.parametrize("wire", ["memberlist", "serf"])
def test_a_quorum_needs_the_native_wire(wire):
    with pytest.raises(ConfigError, match="quorum needs wire='native'"):
        Config(name="x", quorum=["a"], wire=wire)


def test_the_simulator_and_its_scenarios_refuse_a_quorum_instead_of_ignoring_it():
    with pytest.raises(ConfigError, match="use GossipNetwork"):
        Simulation().start("a", quorum=["a"])
    with pytest.raises(ConfigError, match="use GossipNetwork"):
        Simulation().start_converged(["a", "b"], quorum=["a"])
    with pytest.raises(ScenarioError, match="'quorum' is not a setting that a scenario can"):
        Scenario(seed=0, nodes=3, config={"quorum": ["a"]})
