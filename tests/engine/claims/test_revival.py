"""Revival of failed or reaped members that are still running: probing and reconnecting."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.exchanging import record
from tests.engine.reaping import QUIET, UNSOUGHT, accept_table, ack, bench_with_reaped, pings_to
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import MemberJoined, Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead, Ping
from trio_gossip.engine._claims import revival
from trio_gossip.engine._claims.revival import AWAY_SECONDS, BATCH, TRIES


def test_a_reaped_member_reported_alive_is_pinged_until_it_refutes():
    bench = bench_with_reaped()
    accept_table(bench, record("a"))
    (first,) = pings_to(bench)
    assert first.address == address_of("a")
    assert first.messages[0] == Dead(1, "a", "me")
    bench.wait(0.5)
    assert len(pings_to(bench)) == 2
    bench.receive("a", alive("a", 2))
    assert bench.state("a") is MemberState.ALIVE
    bench.wait(10.0)
    assert len(pings_to(bench)) == 2
    assert not bench.messages(Dead, to="b"), "the dead claim must go only to its subject"


def test_an_unresponsive_reaped_member_stays_reaped_after_limited_pings():
    bench = bench_with_reaped()
    accept_table(bench, record("a"))
    bench.wait(20.0)
    assert len(pings_to(bench)) == TRIES
    assert bench.engine.member("a") is None
    assert bench.count("return_unanswered") == 1
    assert len(bench.engine._components.revival._pending) == 0
    assert not bench.engine.statistics().questions


def test_an_ack_does_not_revive_a_member_at_a_stale_incarnation():
    bench = bench_with_reaped()
    accept_table(bench, record("a"))
    ack(bench)
    assert bench.engine.member("a") is None
    bench.wait(2.0)
    assert len(pings_to(bench)) == TRIES


def test_a_failed_member_reported_alive_is_sent_its_dead_claim():
    bench = Bench(**(QUIET | {"reap_time": 100.0}))
    bench.know("b", "a")
    bench.receive("b", Dead(1, "a", "b"))
    accept_table(bench, record("a"))
    (sent,) = pings_to(bench)
    assert sent.messages[0] == Dead(1, "a", "me")


@pytest.mark.parametrize("reap_time", [0.2, 100.0])
def test_a_stale_update_with_another_address_starts_no_probe(reap_time):
    bench = Bench(**(QUIET | UNSOUGHT | {"reap_time": reap_time}))
    bench.know("b", "a")
    bench.receive("b", Dead(1, "a", "b"))
    bench.wait(1.0)
    accept_table(bench, record("a", address=Address("h-x", 1)))
    bench.wait(1.0)
    assert not pings_to(bench)


def test_a_second_hand_claim_above_the_tombstone_needs_an_ack():
    bench = bench_with_reaped()
    accept_table(bench, record("a", 5))
    assert bench.engine.member("a") is None
    ack(bench)
    assert bench.member("a").incarnation == 5
    (event,) = bench.seen(MemberJoined)
    assert (event.member.name, event.reason) == ("a", Reason.SYNCED)
    assert bench.count("return_verified") == 1
    bench.wait(1.0)
    assert [m for m in bench.messages(type(alive("a")), to="b") if m.name == "a"]


def test_new_members_are_probed_only_if_a_just_revived_peer_reports_them():
    bench = bench_with_reaped()
    bench.receive("b", alive("x"))
    accept_table(bench, record("y"))
    bench.receive("nobody", alive("z"))
    assert {"x", "y", "z"} <= {member.name for member in bench.engine.members()}
    bench.receive("a", alive("a", 2))
    bench.receive("a", alive("p"))
    accept_table(bench, record("q"), record("a", 2), peer="a")
    assert bench.engine.member("p") is None
    assert bench.engine.member("q") is None
    (of_p,) = pings_to(bench, "p")
    assert [type(message) for message in of_p.messages] == [Ping]
    ack(bench, "p", "p")
    ack(bench, "q", "q")
    assert bench.seen(MemberJoined)[-2].reason is Reason.ANNOUNCED
    assert bench.seen(MemberJoined)[-1].reason is Reason.SYNCED


def test_a_revived_peer_is_trusted_again_after_the_away_period():
    bench = bench_with_reaped()
    bench.receive("a", alive("a", 2))
    bench.wait(AWAY_SECONDS)
    bench.receive("a", alive("p"))
    assert bench.state("p") is MemberState.ALIVE


def test_an_ack_applies_the_newest_second_hand_claim():
    bench = bench_with_reaped()
    for incarnation in (1, 1, 5, 7, 6):
        accept_table(bench, record("a", incarnation))
    bench.wait(0.5)
    ack(bench)
    assert bench.member("a").incarnation == 7


def test_a_newer_claim_with_a_new_address_redirects_the_probe():
    bench, new = bench_with_reaped(), Address("h-new", 9)
    accept_table(bench, record("a"))
    accept_table(bench, record("a", 5, address=new))
    bench.wait(0.5)
    assert pings_to(bench)[-1].address == new
    ack(bench, source=new)
    assert bench.member("a").address == new


def test_a_member_that_left_is_pinged_without_an_accusation():
    bench = bench_with_reaped(left=True)
    accept_table(bench, record("a", 5))
    (sent,) = pings_to(bench)
    assert [type(message) for message in sent.messages] == [Ping]


def test_a_late_ack_does_not_override_a_first_hand_alive_claim():
    bench = bench_with_reaped(left=True)
    accept_table(bench, record("a", 5))
    bench.receive("a", alive("a", 6))
    ack(bench)
    assert bench.member("a").incarnation == 6
    accept_table(bench, record("a", 5))
    bench.wait(5.0)
    assert len(pings_to(bench)) == 1


def test_a_first_hand_alive_claim_cancels_the_revival_check():
    bench = bench_with_reaped(left=True)
    accept_table(bench, record("a", 5))
    bench.receive("a", alive("a", 6))
    bench.wait(5.0)
    assert len(pings_to(bench)) == 1
    assert bench.count("return_unanswered") == 0


def test_an_ack_after_a_second_failure_does_not_revive_the_member():
    bench = bench_with_reaped(left=True)
    accept_table(bench, record("a", 5))
    bench.receive("a", alive("a", 6))
    bench.receive("b", Dead(6, "a", "b"))
    bench.wait(0.3)
    assert bench.engine.member("a") is None, "the member must have been reaped again"
    ack(bench)
    assert bench.engine.member("a") is None


def test_many_reaped_members_are_probed_at_a_bounded_rate():
    names = [f"x{number}" for number in range(2 * BATCH + 3)]
    bench = bench_with_reaped(*names)
    accept_table(bench, *(record(name) for name in names))
    assert len(bench.messages(Dead)) == BATCH
    bench.wait(0.05)
    assert len(bench.messages(Dead)) == 2 * BATCH
    bench.wait(0.05)
    assert {sent.address for sent in bench.sent} == set(map(address_of, names))


def test_a_new_revival_check_does_not_wait_for_pending_retries():
    bench = bench_with_reaped("a", "c")
    accept_table(bench, record("a"))
    bench.wait(0.2)
    accept_table(bench, record("c"))
    assert len(pings_to(bench, "c")) == 1


def test_the_number_of_revival_checks_is_bounded(monkeypatch):
    monkeypatch.setattr(revival, "ASKED_MAX", 3)
    names = [f"x{number}" for number in range(5)]
    bench = bench_with_reaped(*names)
    accept_table(bench, *(record(name, 1 + number % 2) for number, name in enumerate(names)))
    assert bench.count("returns_full") == 2
    assert len(bench.engine._components.revival._pending) == 3
    assert [name in bench.engine._components.revival._pending for name in names].count(True) == 3


def test_a_revival_check_is_retried_when_the_probe_table_is_full(monkeypatch):
    bench = bench_with_reaped()
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    accept_table(bench, record("a"))
    assert not pings_to(bench)
    monkeypatch.undo()
    bench.wait(0.5)
    assert len(pings_to(bench)) == 1


def test_a_leave_cancels_revival_checks():
    bench = bench_with_reaped()
    accept_table(bench, record("a"))
    bench.do("leave", token=1)
    bench.clear()
    bench.wait(10.0)
    assert not pings_to(bench)


def test_the_set_of_recently_revived_members_is_bounded(monkeypatch):
    monkeypatch.setattr(revival, "BACK_MAX", 1)
    bench = bench_with_reaped("a", "c")
    bench.receive("a", alive("a", 2))
    bench.receive("c", alive("c", 2))
    bench.receive("a", alive("x"))
    bench.receive("c", alive("y"))
    assert bench.engine.member("x") is not None
    assert bench.engine.member("y") is None


def test_the_admission_hook_can_reject_a_revival_after_the_ack():
    is_admitted = [True]
    bench = bench_with_reaped(admit=lambda candidate: is_admitted[0])
    accept_table(bench, record("a", 5))
    is_admitted[0] = False
    ack(bench)
    assert bench.engine.member("a") is None
    assert bench.count("refused_by_hook") == 1


@pytest.mark.parametrize("reap_time", [0.2, 100.0], ids=["reaped", "failed"])
@pytest.mark.parametrize(
    ("source", "life"), [("elsewhere", 8), ("a", 7)], ids=["other address", "short-lived process"]
)
def test_a_member_that_may_be_unreachable_returns_only_after_an_ack(reap_time, source, life):
    """Otherwise it would join and fail again and again."""
    bench = Bench(**(QUIET | UNSOUGHT | {"reap_time": reap_time}))
    bench.know("b")
    bench.receive("a", alive("a", life=7))
    bench.receive("b", Dead(1, "a", "b"))
    bench.wait(1.0)
    bench.clear()
    bench.receive(source, alive("a", 2, life=life))
    bench.wait(0.01)
    assert not bench.seen(MemberJoined)
    ack(bench)
    assert bench.state("a") is MemberState.ALIVE


def test_gossip_from_a_peer_revives_a_reaped_member_without_an_ack():
    bench = bench_with_reaped()
    bench.receive("b", alive("a", 2))
    assert bench.state("a") is MemberState.ALIVE


def test_a_reaped_member_that_sends_its_own_table_returns_without_an_ack():
    bench = bench_with_reaped()
    accept_table(bench, record("a", 2), peer="a")
    assert bench.state("a") is MemberState.ALIVE


def test_a_new_member_at_the_address_of_a_just_revived_one_joins_without_an_ack():
    bench = bench_with_reaped()
    bench.receive("a", alive("a", 2))
    bench.receive("a", alive("successor", address=address_of("a")))
    assert bench.state("successor") is MemberState.ALIVE


def test_an_ack_from_the_previous_address_does_not_revive_a_member_at_a_new_one():
    bench = bench_with_reaped()
    accept_table(bench, record("a", 5))
    accept_table(bench, record("a", 6, address=Address("h-new", 9)))
    assert pings_to(bench)[-1].address == address_of("a")
    ack(bench)
    assert bench.engine.member("a") is None


def test_an_ack_still_counts_after_a_newer_claim_with_the_same_address():
    bench = bench_with_reaped()
    accept_table(bench, record("a", 5))
    accept_table(bench, record("a", 6))
    ack(bench)
    assert bench.member("a").incarnation == 6


def test_a_member_that_has_just_left_is_not_probed_because_of_an_outdated_table():
    bench = Bench(**QUIET)
    bench.know("a", "b")
    bench.receive("a", Dead(1, "a", "a"))
    accept_table(bench, record("a"))
    assert not pings_to(bench)
