"""Tests of the checkers' building blocks: formulas, packet inspection, rates and the ledger."""

from __future__ import annotations

import pytest

from tests.testing.checkers.stories import MOVED, Story
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.members import Member, MemberState
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import (
    Ack,
    Broadcast,
    IndirectPing,
    Nack,
    Ping,
    ServiceRequest,
    Suspect,
)
from trio_gossip.engine._messaging.stream_gossip import STREAM_GOSSIP_SERVICE
from trio_gossip.engine._queue import pace as formulas
from trio_gossip.testing.checkers import expected
from trio_gossip.testing.checkers.base import Checker, Findings, Violation
from trio_gossip.testing.checkers.catalogue import attach
from trio_gossip.testing.checkers.convergence import parts_of
from trio_gossip.testing.checkers.detection import NoFalseFailure
from trio_gossip.testing.checkers.expected import ProbePace
from trio_gossip.testing.checkers.incarnations import Ledger
from trio_gossip.testing.checkers.inside import (
    carries_updates,
    first_code,
    is_well_formed,
    messages_of,
)
from trio_gossip.testing.simulation.simulation import Simulation

CONFIGS = [Config.lan(name="a"), Config.wan(name="a"), Config.local(name="a")]
CODEC = NativeCodec()
HOST = Address("h", 1)


def pack(*messages):
    return CODEC.pack([CODEC.encode(message) for message in messages])


# -- formulas ---------------------------------------------------------------------------


@pytest.mark.parametrize("config", CONFIGS, ids=("lan", "wan", "local"))
@pytest.mark.parametrize("n", [1, 2, 3, 4, 9, 10, 32, 33, 99, 100, 999, 1000])
def test_the_independent_formulas_of_checkers_and_engine_agree(config, n: int):
    mult = config.suspicion_mult
    assert expected.confirmations(config, n) == formulas.confirmations_wanted(mult, n)
    shortest = formulas.suspicion_minimum(mult, n, config.probe_interval)
    assert expected.suspicion_range(config, n)[0] == pytest.approx(shortest, rel=2e-3)
    scale = formulas.push_pull_scale(n)
    assert expected.push_pull_seconds(config, n) == config.push_pull_interval * scale


def test_bounds_grow_with_the_cluster():
    config = CONFIGS[0]
    for bound in (expected.detection_probes, expected.settle_seconds):
        values = [bound(config, n) for n in (2, 5, 20, 100)]
        assert values == sorted(values)
        assert values[0] < values[-1]


# -- packets ----------------------------------------------------------------------------


def test_first_code_returns_the_code_of_the_first_message():
    ping = Ping(2**31, "a", "b")
    updates = [Broadcast("a", 1, number, b"x") for number in range(40)]
    assert first_code(pack(ping)) == Ping.code
    assert first_code(pack(Ack(7))) == Ack.code
    assert first_code(pack(ping, *updates)) == Ping.code  # the array header is two bytes long
    assert first_code(pack(IndirectPing(1, "a", HOST, "b", 500))) == IndirectPing.code
    assert first_code(b"") == first_code(b"\x82\x01") == -1


def test_carries_updates_is_false_only_for_a_lone_ping_ack_or_nack():
    assert not carries_updates(pack(Ping(1, "a", "b")))
    assert not carries_updates(pack(Ack(1)))
    assert not carries_updates(pack(Nack(1)))
    assert carries_updates(pack(Suspect(1, "a", "b")))
    assert carries_updates(pack(Ping(1, "a", "b"), Suspect(1, "a", "b")))
    assert carries_updates(b"")


def test_a_malformed_packet_has_no_messages():
    packet = pack(Ping(1, "a", "b"))
    assert is_well_formed(packet)
    assert messages_of(packet) == (Ping(1, "a", "b"),)
    assert not is_well_formed(packet[:-1])
    assert messages_of(packet[:-1]) == ()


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


def test_a_checker_is_told_of_sent_pings_and_arriving_ping_reqs() -> None:
    pings = []
    requests = []

    class Recorder(Checker):
        """Records both hooks."""

        def ping_sent(self, process, address):
            pings.append((process.name, address))

        def request_arrived(self, process, request, source):
            requests.append((process.name, request, source))

    simulation = Simulation(1)
    attach(simulation, Findings(), [Recorder])
    a, _, c = simulation.start_converged("abc")
    request = IndirectPing(1, "c", c.address, "a", 500)
    simulation.inject("b", pack(request), a.address)
    simulation.run(0.01)
    assert requests == [("b", request, a.address)]
    assert ("b", c.address) in pings


# -- rates and ledger ------------------------------------------------------------------


@pytest.mark.long
def test_a_paused_process_has_no_probe_intervals():
    simulation = Simulation(1)
    simulation.start("a")
    simulation.start("b")
    simulation.join("a", "b")
    simulation.run(5.0)
    pace = ProbePace()
    pace.step(simulation)
    simulation.pause("a")
    simulation.run(20.0)
    pace.step(simulation)
    one, other = (pace.intervals(simulation.processes[name]) for name in "ab")
    assert one == 0.0
    assert 2.0 < other < 22.0  # about one a second
    simulation.resume("a")
    simulation.run(5.0)
    pace.step(simulation)
    assert pace.intervals(simulation.processes["a"]) < 7.0
    assert pace.peak(simulation.processes["a"]) == 2


def test_the_ledger_records_the_claims_of_each_process_by_incarnation():
    simulation = Simulation(1)
    first = simulation.start("a")
    simulation.crash("a")
    second = simulation.start("a", address=MOVED, incarnation=first.first_incarnation)
    ledger = Ledger()
    mine = first.engine.local
    ledger.record(first, "a", mine)
    ledger.record(second, "a", second.engine.local)
    ledger.record(second, "b", Member("b", HOST, MemberState.ALIVE, 9))  # another member's entry
    assert ledger.top("a") == mine.incarnation
    assert ledger.top("b") == 0
    assert ledger.processes_at("a", mine.incarnation) == [first, second]
    assert [content[0] for content in ledger.contents("a", mine.incarnation)] == [
        mine.address,
        MOVED,
    ]
    assert ledger.contents("a", 1) == ledger.processes_at("a", 1) == []
    assert not ledger.has_left("a", mine.incarnation)
    left = Member("a", MOVED, MemberState.LEFT, mine.incarnation)
    ledger.record(second, "a", left)
    assert ledger.has_left("a", mine.incarnation)


@pytest.mark.long
def test_parts_of_returns_the_connected_components():
    simulation = Simulation(1)
    for name in "abcde":
        simulation.start(name)
    simulation.join("a", "b")
    simulation.join("d", "e")
    simulation.run(1.0)
    parts = parts_of(simulation)
    assert parts["a"] == parts["b"]
    assert parts["d"] == parts["e"]
    assert len(set(parts.values())) == 3


# -- tolerance --------------------------------------------------------------------------


def failures_seen(*, excused):
    """Isolate a member, with or without an excuse, and return the false failure count."""
    story = Story(NoFalseFailure, detector="memberlist")
    story.form()
    pairs = [pair for other in story.names for pair in (("b", other), (other, "b"))]
    if excused:
        story.simulation.excuses.excuse(["b"], story.simulation.now + 100.0)
    story.simulation.links.cut(pairs)
    story.simulation.run(60.0)
    return story.findings.counts["no-false-failure"]


@pytest.mark.long
def test_false_failures_involving_an_excused_member_are_not_violations():
    assert failures_seen(excused=False) > 9
    assert failures_seen(excused=True) == 0


def test_violations_beyond_the_bound_are_counted_and_not_kept():
    findings = Findings()
    for number in range(150):
        findings.add(Violation(float(number), "some-rule", "again"))
    assert len(findings.violations) == 100
    assert findings.counts["some-rule"] == 150


def test_a_subset_of_checkers_can_be_attached():
    simulation = Simulation(1)
    findings = Findings()
    attached = attach(simulation, findings, [NoFalseFailure])
    assert [type(checker) for checker in attached.members] == [NoFalseFailure]
    assert findings.idle() == ["no-false-failure"]
