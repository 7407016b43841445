"""Tests that pings to members reported as revived are bounded and do not count as probes."""

from __future__ import annotations

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip._model.events import Reason
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec.messages import Alive
from trio_gossip.engine._claims import revival
from trio_gossip.engine._claims.origin import Origin
from trio_gossip.testing import Findings, Observer, Process, Simulation, attach
from trio_gossip.testing.checkers.detection import RETURN_PINGS, ProbeRate

GHOSTS = 4
"""Number of nonexistent members. At four pings each, they exceed the probes of one window."""


class DestinationRecorder(Observer):
    """An observer that records the destination of each packet."""

    def __init__(self) -> None:
        self.addresses: list[Address] = []

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        self.addresses.append(address)


def pings_of_one_that_asks_ghosts() -> tuple[Findings, int]:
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
    ghosts = [Address(f"h-ghost{number}", 7946) for number in range(GHOSTS)]
    recorder = DestinationRecorder()
    simulation.observe(recorder)
    for number, address in enumerate(ghosts):
        claim = Alive(1, f"ghost{number}", address, b"", VERSIONS_DEFAULT)
        process.engine._components.revival.verify(claim, None, Origin(Reason.SYNCED, peer="b"))
    simulation.run(20.0)
    assert len(process.engine.members()) == 2, "a ghost does not answer"
    return findings, sum(address in ghosts for address in recorder.addresses)


def test_revival_pings_to_absent_members_do_not_count_toward_the_probe_rate() -> None:
    findings, pings = pings_of_one_that_asks_ghosts()
    assert pings == GHOSTS * RETURN_PINGS
    assert not findings.violations
    assert findings.checked["probe-rate"] > 0


def test_unbounded_revival_pings_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revival, "TRIES", 1000)
    findings, pings = pings_of_one_that_asks_ghosts()
    assert pings > GHOSTS * RETURN_PINGS
    assert findings.counts["probe-rate"] > 0
