"""Tests of per-sender broadcast order over links that lose and reorder packets."""

from __future__ import annotations

import pytest

from tests.testing.simulation.broadcasts import NAMES, SENDERS, clustered, send_broadcasts
from trio_gossip._model.events import MessageReceived
from trio_gossip.engine._messaging.ordering import HOLD_BACK_SECONDS
from trio_gossip.testing import Simulation


def received(simulation: Simulation, name: str, sender: str) -> list[int]:
    events = simulation.processes[name].seen(MessageReceived)
    return [int(event.payload) for event in events if event.sender == sender]


@pytest.mark.long
@pytest.mark.history(5)
def test_each_member_gets_all_broadcasts_of_each_sender_in_order(gossip_seed: int) -> None:
    # A sender's first and last broadcasts can stay lost: see docs/guides/broadcasts.md. That is
    # rare, and must not happen with the suite's own seeds.
    fewest = 200 if gossip_seed < 5 else 195
    simulation = clustered(gossip_seed, loss=0.2)
    send_broadcasts(simulation, 200, 50.0)
    simulation.run(HOLD_BACK_SECONDS)
    for sender in SENDERS:
        for name in {*NAMES} - {sender}:
            numbers = received(simulation, name, sender)
            assert len(numbers) >= fewest, (name, sender)
            assert numbers == list(range(numbers[0], numbers[-1] + 1)), (name, sender)


@pytest.mark.long
def test_a_member_gets_missed_broadcasts_in_order_after_a_partition() -> None:
    """The member requests missed broadcasts, and waits only briefly for unavailable ones."""
    simulation = clustered(1, loss=0.0)
    send_broadcasts(simulation, 100, 50.0)
    others = [name for name in NAMES if name != "n0"]
    for other in others:
        simulation.links.cut([("n0", other), (other, "n0")])
    send_broadcasts(simulation, 100, 50.0)
    for other in others:
        simulation.links.mend([("n0", other), (other, "n0")])
    send_broadcasts(simulation, 100, 50.0)
    simulation.run(HOLD_BACK_SECONDS)
    for sender in SENDERS:
        assert received(simulation, "n0", sender) == list(range(100)) * 3
