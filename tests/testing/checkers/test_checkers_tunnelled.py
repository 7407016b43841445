"""Tests that ``broadcast-once`` counts gossip over streams as sent, and still finds faults."""

from __future__ import annotations

import attrs
import pytest

from trio_gossip._model.events import MessageReceived
from trio_gossip.codec.messages import Broadcast
from trio_gossip.engine._messaging.messages import Messaging
from trio_gossip.engine._messaging.sequence import DuplicateFilter
from trio_gossip.testing.checkers.base import Findings
from trio_gossip.testing.checkers.catalogue import attach
from trio_gossip.testing.checkers.delivery import BroadcastOnce
from trio_gossip.testing.simulation.simulation import Simulation

pytestmark = pytest.mark.long


def violations_without_datagrams(payload: bytes) -> list[str]:
    """Broadcast in a cluster that loses every datagram, and return the rule's violations."""
    simulation = Simulation(1)
    findings = Findings()
    attach(simulation, findings, (BroadcastOnce,))
    for name in "abc":
        simulation.start(name)
        if name != "a":
            simulation.join(name, "a")
    simulation.run(5.0)
    simulation.links.change(loss=1.0)
    simulation.run(30.0)
    simulation.do("a", "broadcast", payload)
    simulation.run(5.0)
    assert all(simulation.processes[name].seen(MessageReceived) for name in "bc")
    return [violation.text for violation in findings.violations]


@pytest.mark.parametrize("size", [10, 5000], ids=["gossiped", "announced"])
def test_a_broadcast_that_went_only_over_streams_counts_as_sent(size: int) -> None:
    assert not violations_without_datagrams(bytes(size))


def test_a_second_delivery_over_streams_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = iter([True] * 6)  # Without a limit, the members would relay it for ever.
    monkeypatch.setattr(DuplicateFilter, "is_new", lambda *arguments: next(answers, False))
    violations = violations_without_datagrams(b"news")
    assert any("2 times, but it was sent 1 times" in text for text in violations)


def test_a_payload_that_no_stream_carried_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    received = Messaging.broadcast_received

    def receive_another(self: Messaging, message: Broadcast) -> None:
        received(self, attrs.evolve(message, payload=b"invented"))

    monkeypatch.setattr(Messaging, "broadcast_received", receive_another)
    violations = violations_without_datagrams(b"news")
    assert any("b'invented' from a 1 times, but it was sent 0" in text for text in violations)
