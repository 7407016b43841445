"""The machines that the entries of ``quorum`` stand for."""

import pytest

from trio_gossip.services._quorum.hosts import ListedHosts, Resolution

OWN = {"10.0.0.1", "192.168.0.1", "127.0.1.1"}


def looked_up(**addresses_by_entry):
    hosts = ListedHosts(addresses_by_entry, OWN.__contains__)
    for entry, addresses in addresses_by_entry.items():
        hosts.end_lookup(entry, addresses, 0.0)
    return hosts


@pytest.mark.parametrize(
    ("addresses", "resolution", "is_own"),
    [
        (None, Resolution.UNKNOWN, False),
        ([], Resolution.NO_MACHINE, False),
        (["10.0.0.2"], Resolution.ONE_MACHINE, False),
        (["10.0.0.2", "fd00::2"], Resolution.ONE_MACHINE, False),
        (["10.0.0.1", "fd00::1"], Resolution.ONE_MACHINE, True),
        (["10.0.0.1", "192.168.0.1"], Resolution.ONE_MACHINE, True),
        (["10.0.0.2", "10.0.0.3"], Resolution.SEVERAL_MACHINES, False),
        (["fd00::2", "fd00::3"], Resolution.SEVERAL_MACHINES, False),
        # Each pod of a service would take itself for the listed host.
        (["10.0.0.1", "10.0.0.2"], Resolution.SEVERAL_MACHINES, False),
    ],
)
def test_an_entry_is_one_machine_if_it_has_one_address_of_each_version(
    addresses, resolution, is_own
):
    (machine,) = looked_up(web=addresses).machines
    assert (machine.resolution, machine.is_own) == (resolution, is_own)


@pytest.mark.parametrize(
    "entries",
    [
        {"a": ["10.0.0.2"], "b": ["10.0.0.2"]},
        {"a": ["10.0.0.1"], "b": ["127.0.1.1"]},
        {"a": ["10.0.0.2"], "b": ["fd00::2"], "c": ["10.0.0.2", "fd00::2"]},
    ],
)
def test_entries_of_one_machine_have_one_vote(entries):
    (machine,) = looked_up(**entries).machines
    assert sorted(machine.entries) == sorted(entries)


def test_each_entry_without_a_machine_keeps_a_vote_that_nobody_casts():
    assert len(looked_up(a=[], b=[], c=None, d=["10.0.0.2", "10.0.0.3"]).machines) == 4


@pytest.mark.parametrize("answer", [None, []])
def test_an_address_outlasts_an_outage_of_dns_however_it_is_reported(answer):
    hosts = looked_up(web=["10.0.0.2"])
    hosts.end_lookup("web", answer, 1.0)
    assert hosts.machines[0].addresses == {"10.0.0.2"}
