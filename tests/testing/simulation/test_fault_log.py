"""Which link faults relax the guarantees that the checkers hold a run to."""

from types import SimpleNamespace

import pytest

from trio_gossip.testing import Simulation
from trio_gossip.testing.simulation.fault_log import LATENCY_MILD, LOSS_MILD, FaultLog

AT_ANY_RATE = ("burst", "corrupt", "truncate", "dial_hang", "dial_refuse", "stream_cut")


def logged(**faults):
    links = Simulation(1).links
    links.change(**faults)
    log = FaultLog(SimpleNamespace(now=0.0))
    log.links_changed(links, [])
    return [fault.what for fault in log.since(0.0)]


def test_the_faults_of_an_ordinary_network_excuse_nothing():
    limits = {"loss": LOSS_MILD, "tail": LOSS_MILD, "latency": LATENCY_MILD}
    assert logged(duplicate=0.5, reorder=0.5, **limits) == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("loss", 2 * LOSS_MILD),
        ("tail", 2 * LOSS_MILD),
        ("latency", (0.0, 2 * LATENCY_MILD)),
        ("mtu", 1000),
        *((name, 0.001) for name in AT_ANY_RATE),
    ],
)
def test_any_worse_fault_is_logged_for_the_checkers(name, value):
    assert logged(**{name: value}) == ["links"]
