"""Late acks: what they teach about a distant member, and what they must leave as it is."""

import random

import pytest

from tests.engine.bench import address_of, alive
from tests.engine.detecting import (
    OTHERS,
    REFUSED,
    SILENT,
    ack,
    fails_after,
    force_probe,
    is_suspected,
    last_ping,
    nack,
    suspect_publicly,
    suspicion_of,
    watching,
)
from trio_gossip import Config, Member, MemberFailed, MemberState, MemberSuspected
from trio_gossip.codec.messages import Ack
from trio_gossip.engine._probe import OVERDUE_MAX
from trio_gossip.engine._turn.lateness import Lateness, TimedAck
from trio_gossip.engine._turn.rtt import RoundTrips
from trio_gossip.testing import Simulation

# -- telling distance from a pause -----------------------------------------------------------------


def timed(pinged, arrived, *, is_late=True, life=1, host="x"):
    member = Member("x", address_of(host), MemberState.ALIVE, 1, life=life)
    return TimedAck(member, pinged, arrived, is_late)


@pytest.mark.parametrize(
    ("acks", "learnt"),
    [
        pytest.param([timed(0, 0.3), timed(0.5, 0.8)], 0.3, id="similarly late"),
        pytest.param([timed(0, 3), timed(0.5, 3.5)], 0.5, id="above the ceiling"),
        pytest.param([timed(0, 0.3)], None, id="one ack"),
        pytest.param([timed(0, 3), timed(0.5, 3.01)], None, id="one pause"),
        pytest.param([timed(0, 0.3), timed(3, 3.3)], None, id="two pauses"),
        pytest.param([timed(0, 0.3), timed(0.5, 2)], None, id="much later"),
        pytest.param([timed(0, 2), timed(1.9, 2.3)], None, id="much sooner"),
        pytest.param([timed(0.5, 3), timed(0, 3.5)], None, id="overtaken"),
        pytest.param([timed(0, 0.3, is_late=False), timed(0.5, 0.8)], None, id="lost pings"),
        pytest.param([timed(0, 0.3), timed(0.4, 0.41), timed(0.5, 0.8)], None, id="prompt between"),
        pytest.param([timed(0, 0.3), timed(0.5, 0.8, life=2)], None, id="restarted"),
        pytest.param([timed(0, 0.3), timed(0.5, 0.8, host="y")], None, id="moved"),
        pytest.param([timed(0, 0.3), timed(0.5, 0.8), timed(2, 2.01)], 0.01, id="near again"),
    ],
)
def test_only_successive_similarly_late_acks_teach_the_round_trip(acks, learnt):
    config = Config.lan(name="me")
    round_trips = RoundTrips(config)
    lateness = Lateness(config, round_trips)
    for each in acks:
        lateness.record(each)
        lateness.record_repeat(each, each.arrived + 0.1)
    assert round_trips.usual("x") == pytest.approx(learnt)


@pytest.mark.parametrize(
    ("repeat_arrived", "next_pinged", "is_distant"),
    [
        pytest.param(0.6, 0.5, True, id="the repeated ping is delayed alike"),
        pytest.param(0.401, 0.3, True, id="two probes under way at once"),
        pytest.param(0.401, 0.5, False, id="one pause right after another"),
        pytest.param(0.401, 0.399, False, id="the next ping crosses the acks"),
    ],
)
def test_acks_of_concurrent_pings_must_arrive_apart(repeat_arrived, next_pinged, is_distant):
    config = Config.lan(name="me")
    lateness = Lateness(config, RoundTrips(config))
    first = timed(0, 0.4)
    lateness.record(first)
    lateness.record_repeat(first, repeat_arrived)
    of_another_probe = timed(-1, 0)
    lateness.record_repeat(of_another_probe, 0.6)
    lateness.record(timed(next_pinged, next_pinged + 0.4))
    assert lateness.is_distant(first.member) is is_distant


# -- late acks and suspicions ----------------------------------------------------------------------


def fail_round(bench, *found, incarnation=1):
    """Let a probe of "x" fail, and return the ack that it did not get."""
    sequence = force_probe(bench, accused=incarnation).sequence
    nack(bench, sequence, *found)
    bench.wait(0.3)
    assert is_suspected(bench, "x")
    return Ack(sequence)


def with_distant_member(life=1, **changes):
    """Return a bench that has learnt from late acks that "x" is 300 ms away."""
    bench = watching(*OTHERS, **changes)
    bench.receive("x", alive("x", life=life))
    late = fail_round(bench)
    bench.receive("x", late)
    bench.wait(0.1)
    bench.receive("x", late)  # for the repeated ping
    assert is_suspected(bench, "x"), "one late round must not count"
    bench.wait(0.15)
    ack(bench, "x")
    assert bench.engine.round_trip("x") == pytest.approx(0.3)
    return bench


def test_late_ack_of_a_distant_member_clears_one_private_suspicion():
    bench = with_distant_member()
    late = fail_round(bench)
    bench.receive("x", late)
    assert not is_suspected(bench, "x")
    fail_round(bench)
    bench.receive("x", late)
    assert is_suspected(bench, "x")


@pytest.mark.parametrize(
    ("delay", "kernel_evidence", "timeout"),
    [(0.1, True, 4.0), (2.0, True, 10.0), (2.0, False, 4.0)],
)
def test_late_ack_of_a_distant_member_restarts_a_public_timeout(delay, kernel_evidence, timeout):
    bench = with_distant_member(kernel_evidence=kernel_evidence)
    late = fail_round(bench)
    suspect_publicly(bench, "x", "a", "b", "c")
    bench.wait(delay)
    bench.receive("x", late)
    assert fails_after(bench) == pytest.approx(timeout)


def test_late_ack_does_not_make_this_member_an_accuser():
    bench = with_distant_member()
    late = fail_round(bench)
    bench.wait(0.25)
    ack(bench, "x")
    suspect_publicly(bench, "x", "a")
    bench.wait(1.0)
    bench.receive("x", late)
    assert list(suspicion_of(bench, "x").found) == ["a"]


def test_late_ack_does_not_outweigh_a_refused_connection():
    bench = with_distant_member()
    bench.receive("x", fail_round(bench, REFUSED, SILENT))
    assert is_suspected(bench, "x")


def test_late_ack_does_not_outweigh_a_closed_lifeline(monkeypatch):
    bench = with_distant_member()
    late = fail_round(bench)
    monkeypatch.setattr(bench.engine._components.lifelines, "has_ended", lambda name: name == "x")
    bench.receive("x", late)
    assert is_suspected(bench, "x")


@pytest.mark.parametrize(
    ("before", "after", "counts"), [(1, 1, True), (1, 2, False), (0, 0, False)]
)
def test_late_ack_counts_only_for_the_process_that_sent_it(before, after, counts):
    bench = with_distant_member(life=before)
    late = fail_round(bench)
    bench.receive("x", alive("x", 2, life=after))
    fail_round(bench, incarnation=2)
    bench.receive("x", late)
    assert is_suspected(bench, "x") is not counts


def test_late_acks_of_a_replaced_process_teach_nothing():
    bench = watching("x", *OTHERS)
    first = fail_round(bench)
    second = Ack(last_ping(bench, "x").sequence)
    bench.receive("x", alive("x", 2, life=2))
    bench.receive("x", first)
    bench.wait(0.1)
    bench.receive("x", first)
    bench.wait(0.15)
    bench.receive("x", second)
    assert bench.engine.round_trip("x") is None


@pytest.mark.parametrize(("delay", "age"), [(0.0, 1.75), (1.0, 0.0)])
def test_keepalive_backdates_a_suspicion_unless_the_path_is_congested(delay, age):
    bench = with_distant_member()
    late = fail_round(bench)
    bench.wait(delay)
    bench.receive("x", late)
    suspect_publicly(bench, "x", "a")
    bench.engine._components.detector.on_keepalive_failed("x")
    assert bench.engine._context.now - suspicion_of(bench, "x").started == pytest.approx(age)


def test_distant_member_does_not_lengthen_the_timeout_of_unmeasured_members():
    bench = with_distant_member()
    force_probe(bench, "a", wide=False)
    ack(bench, "a")
    for _ in range(3):
        force_probe(bench, wide=False)
        bench.wait(0.3)
        ack(bench, "x")
    assert bench.engine._context.round_trips.timeout("b", 0) == pytest.approx(0.1)


@pytest.mark.long
def test_overdue_pings_are_bounded_and_a_reaped_member_is_forgotten():
    bench = with_distant_member()
    for _ in range(OVERDUE_MAX + 1):
        bench.clear()
        bench.receive("x", fail_round(bench))
    assert len(bench.engine._components.probes._overdue) == OVERDUE_MAX
    assert len(bench.engine._components.probes._acked_late) == OVERDUE_MAX
    late = fail_round(bench)
    suspect_publicly(bench, "x", "a", "b", "c")
    while bench.engine._context.table.get("x") is not None:
        bench.wait(10.0)
    bench.receive("x", late)
    assert not bench.engine._context.lateness._distant


# -- clusters --------------------------------------------------------------------------------------


def near_cluster(seed, names="abcdx", **changes):
    world = Simulation(seed)
    world.start_converged(list(names), **changes)
    world.run(15.0)
    return world


def delay_packets_of_x(world, seconds):
    for name in sorted(set(world.processes) - {"x"}):
        world.links.change_one("x", name, latency=(seconds, seconds))


def count(world, kind):
    return sum(len(process.seen(kind)) for process in world.processes.values())


@pytest.mark.long
@pytest.mark.history(1, first=1)
@pytest.mark.parametrize("seconds", [0.3, 0.6, 1.1])
def test_distant_member_is_soon_suspected_no_more(gossip_seed, seconds):
    world = near_cluster(gossip_seed)
    delay_packets_of_x(world, seconds)
    world.run(30.0)
    before = count(world, MemberSuspected)
    world.run(60.0)
    assert count(world, MemberSuspected) == before


@pytest.mark.long
@pytest.mark.history(1)
@pytest.mark.parametrize("names", ["ax", "abx", "abcdefgx"])
def test_member_whose_buffer_fills_is_not_failed_until_it_vanishes(gossip_seed, names):
    world = near_cluster(gossip_seed, names)
    for tenths in range(1, 31):
        delay_packets_of_x(world, tenths / 10)
        world.run(0.3)
    world.run(30.0)
    assert not count(world, MemberFailed)
    world.crash("x", host=True)
    assert world.run_until(lambda: world.processes["a"].seen(MemberFailed), 30.0)


@pytest.mark.long
@pytest.mark.history(3)
@pytest.mark.parametrize(
    ("count", "paused", "running"), [(6, (0.3, 5.0), (0.6, 3.0)), (40, (0.3, 0.6), (0.001, 0.02))]
)
def test_pauses_do_not_slow_down_a_later_detection(
    gossip_seed, count, paused, running, monkeypatch
):
    def detected_at():
        rng = random.Random(gossip_seed)
        world = near_cluster(gossip_seed)
        for _ in range(count):
            world.pause("x")
            world.run(rng.uniform(*paused))
            world.resume("x")
            world.run(rng.uniform(*running))
        world.crash("x", host=True)
        assert world.run_until(lambda: world.processes["a"].seen(MemberFailed), 30.0)
        return world.now

    with_late_acks = detected_at()
    monkeypatch.setattr(Lateness, "record", lambda *_: None)
    assert with_late_acks == detected_at()
