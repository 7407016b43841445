"""The decisions of the jobs' wait for the network."""

from types import SimpleNamespace

import pytest

from tests.clocks import START
from trio_gossip.services._finding.network_wait import Leads, NetworkStage, NetworkWait


def held_seconds(sweep=0, **changes):
    """Return the seconds in which jobs are held, given the seconds at which the network changes."""
    wait = NetworkWait(START, patience=30, sweep=sweep, gathering=5, until=START + 300)
    state_from = {second: state for state, seconds in changes.items() for second in seconds}
    state = "online"
    held = []
    for second in range(320):
        state = state_from.get(second, state)
        wait.observe(START + second, is_offline=state == "offline", knows_other_host=state == "met")
        if wait.holds_jobs:
            held.append(second)
    assert wait.stage is NetworkStage.OVER
    return held


@pytest.mark.parametrize(
    ("changes", "held"),
    [
        pytest.param({}, [], id="silent seeds"),
        pytest.param({"met": [3], "offline": [9]}, [], id="a partition after the start"),
        pytest.param({"offline": [31]}, [], id="a sole host loses its link"),
        pytest.param({"offline": [0]}, range(300), id="never back"),
        pytest.param({"offline": [0], "online": [60]}, range(90), id="back alone"),
        pytest.param({"offline": [0], "online": [290]}, range(300), id="back late"),
        pytest.param({"offline": [0], "online": [60], "met": [62]}, range(67), id="met"),
        pytest.param({"offline": [0, 62], "met": [60]}, range(65), id="met briefly"),
        pytest.param({"offline": [0, 80], "online": [60, 100]}, range(130), id="flaps"),
        pytest.param({"offline": [9], "online": [60]}, range(9, 90), id="a link only at first"),
    ],
)
def test_jobs_are_held_only_until_the_others_could_have_been_found(changes, held):
    assert held_seconds(**changes) == list(held)


def test_the_time_of_a_broadcast_does_not_use_the_patience_up():
    assert held_seconds(sweep=10, offline=[0], online=[60]) == list(range(100))


def locator(*routes, has_lan=False):
    return SimpleNamespace(
        has_route=lambda hosts: "default" in routes or not set(routes).isdisjoint(hosts),
        has_lan=lambda: has_lan,
    )


@pytest.mark.parametrize(
    ("leads", "network", "is_offline"),
    [
        (Leads(), locator(), False),
        (Leads(["a", "b"]), locator(has_lan=True), True),
        (Leads(["a", "b"], has_failed_lookup=True), locator("b"), False),
        (Leads(has_failed_lookup=True), locator("default", has_lan=True), True),
        (Leads(has_broadcast=True), locator("default"), True),
        (Leads(["a"], has_broadcast=True), locator(has_lan=True), False),
        (Leads(has_unknown_name=True), locator(), True),
        (Leads(has_unknown_name=True), locator("default"), False),
        (Leads(has_unknown_name=True), locator(has_lan=True), False),
        (Leads(has_failed_lookup=True), None, True),
        (Leads(["a"], has_failed_lookup=True), None, False),
        (Leads(has_unknown_name=True), None, False),
    ],
)
def test_a_member_is_offline_only_if_it_can_follow_none_of_its_leads(leads, network, is_offline):
    assert leads.is_offline(network) == is_offline
