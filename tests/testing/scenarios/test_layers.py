"""What a further layer of link faults keeps of the one below it."""

import pytest

from trio_gossip.testing import Simulation
from trio_gossip.testing.scenarios.step import Layers


def layered(name, *values):
    links = Simulation(1).links
    layers = Layers(links)
    for value in values:
        layers.add(**{name: value})
    return getattr(links.faults, name)


@pytest.mark.parametrize("name", ["hold", "burst_packets"])
@pytest.mark.parametrize("values", [(20.0,), (20.0, 10.0), (10.0, 20.0)])
def test_the_longest_delay_or_burst_applies_and_its_default_is_not_added(name, values):
    assert layered(name, *values) == 20.0


@pytest.mark.parametrize("values", [(0, 800), (800, 0), (800, 1000)])
def test_no_layer_lifts_the_mtu_of_another(values):
    assert layered("mtu", *values) == 800
