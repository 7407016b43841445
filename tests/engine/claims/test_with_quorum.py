"""What the setting ``quorum`` changes in claims: withheld failures, and relayed revivals."""

import pytest

from tests.engine.bench import UNPROBED, Bench, address_of, alive, bench_of_three, settled
from tests.engine.exchanging import join, record, table
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, Alive, Dead, IndirectPing, Ping, Suspect, SyncMembers
from trio_gossip.engine import _probe
from trio_gossip.engine.membership._records import STATE_BY_NUMBER

both_detectors = pytest.mark.parametrize("detector", ["evidence", "memberlist"])
with_and_without_lease = pytest.mark.parametrize("is_held", [True, False])


def with_silent_a(*, is_held, **settings):
    bench = bench_of_three(**settings)
    bench.answering.remove(address_of("a"))
    bench.do("set_lease", is_held=is_held)
    return bench


def spreads_dead_claim(bench):
    bench.wait(3)
    return bool(bench.messages(Dead, to="b") or bench.messages(Dead, to="c"))


def state_of_a_in_table(bench, exchange):
    (chunk,) = (frame for frame in bench.frames_sent(exchange) if isinstance(frame, SyncMembers))
    (listed,) = (listed for listed in chunk.records if listed.name == "a")
    return STATE_BY_NUMBER[listed.state]


def claim_in_repair(bench):
    return bench.engine._components.claims.known.current_claim("a")


def wait_until_a_is(bench, state):
    deadline = bench.now + 120
    while bench.state("a") is not state:
        assert bench.now < deadline
        bench.wait(0.05)


@pytest.mark.long
@both_detectors
@with_and_without_lease
def test_a_verdict_is_gossiped_only_with_the_lease(detector, is_held):
    bench = with_silent_a(is_held=is_held, detector=detector)
    bench.receive("b", Suspect(1, "a", "b"))
    bench.do("set_lease", is_held=is_held)  # the runtime repeats this at every step
    wait_until_a_is(bench, MemberState.FAILED)
    assert spreads_dead_claim(bench) == is_held
    assert bench.count("gossip_withheld") == (0 if is_held else 1)


@with_and_without_lease
def test_a_reported_failure_is_passed_on_only_with_the_lease(is_held):
    bench = with_silent_a(is_held=is_held)
    bench.receive("b", Dead(1, "a", "b"))
    assert bench.state("a") is MemberState.FAILED
    assert type(claim_in_repair(bench)) is (Dead if is_held else Suspect)
    listed = state_of_a_in_table(bench, join(bench, "c"))
    assert listed is (MemberState.FAILED if is_held else MemberState.SUSPECT)
    assert spreads_dead_claim(bench) == is_held


@with_and_without_lease
def test_a_crash_is_announced_as_a_failure_only_with_the_lease(is_held):
    bench = with_silent_a(is_held=is_held)
    findings = {"me": Evidence.REFUSED, "b": Evidence.REFUSED}
    tracker = bench.engine._components.claims.policy
    tracker.declare_ended(bench.member("a"), findings, bench.engine.time)
    assert spreads_dead_claim(bench) == is_held
    assert bench.messages(Suspect, to="c")


def test_the_accused_is_told_without_the_lease():
    bench = with_silent_a(is_held=False)
    bench.do("declare_failed", ["a"])
    assert bench.messages(Dead, to="a") == [Dead(1, "a", "me")]
    bench.clear()
    bench.receive("a", Ping(1, "me", "a"))
    assert bench.messages(Dead, to="a") == [Dead(1, "a", "me")]


def test_a_table_for_the_accused_lists_it_as_failed_without_the_lease():
    bench = with_silent_a(is_held=False)
    bench.do("declare_failed", ["a"])
    assert state_of_a_in_table(bench, join(bench, "a")) is MemberState.FAILED
    exchange = bench.accept("a")
    bench.frames(exchange, *table(record("a"), source="a", joining=True))
    assert state_of_a_in_table(bench, exchange) is MemberState.FAILED


def test_a_lapse_takes_a_failure_out_of_the_queue_and_counts_it_once():
    bench = with_silent_a(is_held=True)
    bench.do("declare_failed", ["a"])
    bench.do("set_lease", is_held=False)
    assert not spreads_dead_claim(bench)
    bench.do("set_lease", is_held=True)
    bench.do("set_lease", is_held=False)
    assert bench.count("gossip_withheld") == 1


def test_a_withheld_failure_ends_the_gossip_that_the_member_is_alive():
    bench = with_silent_a(is_held=False)
    bench.receive("b", alive("a", 2), Dead(2, "a", "b"))
    bench.wait(3)
    assert alive("a", 2) not in bench.messages(Alive)


@with_and_without_lease
def test_a_leave_from_before_or_during_a_lapse_is_passed_on(is_held):
    bench = with_silent_a(is_held=is_held)
    bench.receive("b", Dead(1, "a", "a"))
    bench.do("set_lease", is_held=False)
    assert claim_in_repair(bench) == Dead(1, "a", "a")
    assert state_of_a_in_table(bench, join(bench, "c")) is MemberState.LEFT
    assert spreads_dead_claim(bench)


def test_a_failure_stays_withheld_when_the_lease_returns():
    bench = with_silent_a(is_held=False)
    bench.do("declare_failed", ["a"])
    bench.do("set_lease", is_held=True)
    assert claim_in_repair(bench) == Suspect(1, "a", "me")
    assert not spreads_dead_claim(bench)


@pytest.mark.long
@both_detectors
def test_a_suspicion_from_a_lapse_spreads_no_failure_after_it(detector):
    bench = with_silent_a(is_held=False, detector=detector)
    bench.receive("b", Suspect(1, "a", "b"))
    bench.do("set_lease", is_held=True)
    wait_until_a_is(bench, MemberState.FAILED)
    assert not spreads_dead_claim(bench)


def test_a_suspicion_whose_gossip_has_ended_is_repeated_when_the_lease_returns():
    bench = with_silent_a(is_held=False, **UNPROBED)
    bench.receive("b", Suspect(1, "a", "b"))
    bench.wait(3)
    bench.clear()
    bench.do("set_lease", is_held=True)
    bench.wait(1)
    assert Suspect(1, "a", "me") in bench.messages(Suspect, to="b")


def test_a_private_suspicion_from_a_lapse_withholds_nothing_after_it():
    bench = with_silent_a(is_held=False)
    wait_until_a_is(bench, MemberState.SUSPECT)
    assert bench.engine._components.claims.is_private("a")
    bench.do("set_lease", is_held=True)
    bench.do("declare_failed", ["a"])
    assert spreads_dead_claim(bench)


@pytest.mark.parametrize(("seconds", "incarnation"), [(0, 2), (15, 1)], ids=["refuted", "reaped"])
def test_the_next_failure_after_a_withheld_one_is_gossiped(seconds, incarnation):
    bench = with_silent_a(is_held=False, gossip_to_dead_time=5, reap_time=5, tombstone_time=5)
    bench.do("declare_failed", ["a"])
    bench.do("set_lease", is_held=True)
    bench.wait(seconds)
    bench.receive("a", alive("a", incarnation))
    bench.do("declare_failed", ["a"])
    assert spreads_dead_claim(bench)


def report_return_of_short_lived_a(bench):
    bench.receive("a", alive("a", life=7))
    bench.do("declare_failed", ["a"])
    bench.receive("b", alive("a", 2, life=7))
    bench.wait(0.1)
    assert bench.state("a") is MemberState.FAILED


def test_with_a_quorum_a_relayed_ack_revives_a_member():
    bench = settled("b", quorum=["h-b"], **UNPROBED)
    report_return_of_short_lived_a(bench)
    (request,) = bench.messages(IndirectPing, to="b")
    bench.receive("b", Ack(request.sequence))
    assert bench.state("a") is MemberState.ALIVE


def test_a_member_that_nobody_reaches_stays_failed():
    bench = settled("b", quorum=["h-b"], **UNPROBED)
    report_return_of_short_lived_a(bench)
    bench.wait(5)
    assert bench.state("a") is MemberState.FAILED


def test_without_a_quorum_a_revival_asks_no_intermediary():
    bench = settled("b", **UNPROBED)
    report_return_of_short_lived_a(bench)
    assert not bench.messages(IndirectPing)


def test_a_revival_prefers_intermediaries_on_other_hosts():
    bench = Bench(quorum=["h-b"], **UNPROBED)
    bench.know("b")
    bench.receive("b", alive("neighbour", address=Address("h-me", 7947)))
    report_return_of_short_lived_a(bench)
    assert len(bench.messages(IndirectPing)) == len(bench.messages(IndirectPing, to="b")) == 1


def test_relayed_revivals_leave_room_for_the_pings_of_the_lease(monkeypatch):
    bench = settled("b", quorum=["h-b"], **UNPROBED)
    monkeypatch.setattr(_probe, "OUTSTANDING_MAX", _probe.RESERVED)
    report_return_of_short_lived_a(bench)
    assert not bench.messages(IndirectPing)
