"""Tests that pings to members reported as revived fit the budget, unless they never end."""

from __future__ import annotations

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip._model.events import Reason
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec.messages import Alive
from trio_gossip.engine._claims import revival
from trio_gossip.engine._claims.origin import ClaimOrigin
from trio_gossip.testing import Findings, Observer, Process, Simulation, attach
from trio_gossip.testing.checkers.detection import ProbeRate

RETURN_PINGS = 4

ABSENT_MEMBERS = 3
"""Number of nonexistent members. At four pings each, they exceed the probes of one window."""


class DestinationRecorder(Observer):
    """An observer that records the destination of each packet."""

    def __init__(self) -> None:
        self.addresses: list[Address] = []

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        self.addresses.append(address)


def run_with_absent_members() -> tuple[Findings, int]:
    """Report nonexistent members to one of two members in a push/pull.

    Return the findings and the number of pings sent to the nonexistent members.
    """
    simulation = Simulation(1)
    findings = Findings()
    attach(simulation, findings, [ProbeRate])
    for name in "ab":
        simulation.start(name, detector="memberlist")
    simulation.join("b", "a")
    simulation.run(11.0)
    process = simulation.processes["a"]
    absent = [Address(f"h-ghost{number}", 7946) for number in range(ABSENT_MEMBERS)]
    recorder = DestinationRecorder()
    simulation.observe(recorder)
    for number, address in enumerate(absent):
        claim = Alive(1, f"ghost{number}", address, b"", VERSIONS_DEFAULT)
        process.engine._components.revival.verify(claim, None, ClaimOrigin(Reason.SYNCED, peer="b"))
    simulation.run(20.0)
    assert len(process.engine.members()) == 2, "a member that never acks must not be added"
    return findings, sum(address in absent for address in recorder.addresses)


def test_revival_pings_to_absent_members_fit_the_budget() -> None:
    findings, pings = run_with_absent_members()
    assert pings == ABSENT_MEMBERS * RETURN_PINGS
    assert not findings.violations
    assert findings.checked["probe-rate"] > 0


@pytest.mark.long
def test_unbounded_revival_pings_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revival, "TRIES", 1000)
    findings, pings = run_with_absent_members()
    assert pings > ABSENT_MEMBERS * RETURN_PINGS
    assert findings.counts["probe-rate"] > 0
