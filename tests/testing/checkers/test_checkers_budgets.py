"""Tests of the budgets for pings and rumours: what fits them, and what does not."""

from __future__ import annotations

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Broadcast, Dead, Message, Ping, ServiceRequest, Suspect
from trio_gossip.engine._claims import conflicts
from trio_gossip.engine._messaging.stream_gossip import STREAM_GOSSIP_SERVICE
from trio_gossip.testing import Checker, Findings, Simulation, attach
from trio_gossip.testing.checkers.detection import ProbeRate
from trio_gossip.testing.checkers.inside import context_of
from trio_gossip.testing.checkers.traffic import SendsPerRumour

CODEC = NativeCodec()


def run_with_a_moved_member() -> Findings:
    """Restart a member at another address, and let it join while its first window is open."""
    simulation = Simulation(1)
    findings = Findings()
    attach(simulation, findings, [ProbeRate])
    simulation.start_converged("abc", detector="memberlist")
    simulation.run(0.9)
    simulation.crash("c", host=True)
    simulation.start("c", address=Address("h-c", 8000), detector="memberlist")
    simulation.join("c", "a")
    simulation.run(20.0)
    assert simulation.agree()
    return findings


@pytest.mark.long
def test_the_pings_of_a_name_check_fit_the_budget() -> None:
    findings = run_with_a_moved_member()
    assert not findings.violations
    assert findings.checked["probe-rate"] > 0


@pytest.mark.long
def test_a_name_check_with_too_many_pings_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(conflicts, "PINGS", 30)
    violations = run_with_a_moved_member().violations
    assert any(each.text.startswith("c sent") for each in violations)


def test_only_the_turn_of_a_tunnelled_packet_counts_as_answering() -> None:
    flags: list[bool] = []

    class Recorder(Checker):
        """Records whether each packet of ``a`` may be a reply."""

        def news_sent(self, process, news, address, *, answering):
            if process.name == "a":
                flags.append(answering)

    simulation = Simulation(1)
    attach(simulation, Findings(), [Recorder])
    a, b, c = simulation.start_converged("abc")
    stale = Suspect(a.engine.member(c.name).incarnation - 1, c.name, b.name)
    packet = CODEC.pack([CODEC.encode(stale)])
    request = ServiceRequest(b.name, a.name, STREAM_GOSSIP_SERVICE, packet)
    exchange = a.engine.new_exchange()
    simulation.do("a", "exchange_accepted", exchange, b.address)
    simulation.do("a", "exchange_received", exchange, CODEC.encode_frame(request))
    assert flags == [True]
    simulation.do("a", "broadcast", b"news")
    simulation.run_until(lambda: len(flags) > 1, 1.0)
    assert not flags[1]


LIMIT = 8
"""The transmit limit of three members with the default settings."""

VERDICT = Dead(1, "c", "a")


def is_over_budget(messages: list[Message], times: int) -> bool:
    """Make one of three members send a packet repeatedly, and return whether the rule objects."""
    simulation = Simulation(1)
    findings = Findings()
    attach(simulation, findings, [SendsPerRumour])
    a, b, _ = simulation.start_converged("abc")
    for _ in range(times):
        context_of(a).outbox.packet(b.address, None, *messages, piggyback=False)
    simulation.do("a", "handle_timeout")
    return bool(findings.violations)


@pytest.mark.parametrize(
    ("rumour", "budget"),
    [
        pytest.param(Broadcast(origin="c", epoch=1, counter=1, payload=b""), LIMIT, id="broadcast"),
        pytest.param(VERDICT, 2 * LIMIT + 3, id="claim"),
    ],
)
def test_a_rumour_may_be_sent_up_to_its_budget_and_no_further(rumour: Message, budget: int) -> None:
    assert not is_over_budget([rumour], budget)
    assert is_over_budget([rumour], budget + 1)


def test_what_a_ping_carries_is_not_counted() -> None:
    assert not is_over_budget([VERDICT, Ping(1, "c", "a")], 50)
