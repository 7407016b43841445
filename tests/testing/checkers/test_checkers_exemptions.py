"""Tests that name checks, direct claims and tunnelled replies are exempt from traffic limits."""

from __future__ import annotations

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Alive, Dead, Message, Ping, ServiceRequest, Suspect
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
def test_the_pings_of_a_name_check_do_not_count_toward_the_probe_rate() -> None:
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


HOME = Address("h-c", 7946)
ELSEWHERE = Address("h-c", 8000)
VERSIONS = bytes([1, 1, 1, 0, 0, 0])
DEAD = Dead(1, "c", "a")
HELD = Alive(1, "c", HOME, b"", VERSIONS, life=1)
RESTARTED = Alive(1, "c", HOME, b"", VERSIONS, life=2)


def counts_as_gossip(messages: list[Message], address: Address) -> bool:
    """Send a packet more often than gossip may, and return whether the checker objects."""
    simulation = Simulation(1)
    findings = Findings()
    attach(simulation, findings, [SendsPerRumour])
    a, _, c = simulation.start_converged("abc")
    assert c.address == HOME
    for _ in range(a.config.transmit_floor + 1):
        context_of(a).outbox.packet(address, None, *messages, piggyback=False)
    simulation.do("a", "handle_timeout")
    return bool(findings.violations)


def test_the_search_for_a_failed_member_at_an_earlier_address_is_not_gossip() -> None:
    assert not counts_as_gossip([DEAD, Ping(1, "c", "a")], ELSEWHERE)


def test_telling_a_member_of_its_two_processes_is_not_gossip() -> None:
    assert not counts_as_gossip([RESTARTED, HELD], HOME)


@pytest.mark.parametrize(
    ("messages", "address"),
    [
        pytest.param([DEAD], ELSEWHERE, id="no-ping"),
        pytest.param([DEAD, Ping(1, "b", "a")], ELSEWHERE, id="ping-of-another-member"),
        pytest.param([DEAD, Ping(1, "c", "a"), HELD], ELSEWHERE, id="more-after-the-ping"),
        pytest.param([HELD, Ping(1, "c", "a")], ELSEWHERE, id="no-verdict"),
        pytest.param([DEAD, HELD], HOME, id="dead-and-alive"),
        pytest.param([HELD, DEAD], HOME, id="alive-and-dead"),
        pytest.param([RESTARTED, HELD], ELSEWHERE, id="another-recipient"),
        pytest.param([HELD, HELD], HOME, id="one-process"),
        pytest.param(
            [Alive(2, "c", HOME, b"", VERSIONS, life=2), HELD], HOME, id="two-incarnations"
        ),
        pytest.param([Alive(1, "b", HOME, b"", VERSIONS, life=2), HELD], HOME, id="two-names"),
    ],
)
def test_a_packet_that_only_resembles_a_direct_one_is_gossip(
    messages: list[Message], address: Address
) -> None:
    assert counts_as_gossip(messages, address)
