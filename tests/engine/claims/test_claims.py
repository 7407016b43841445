"""The effects of alive, suspect and dead claims, including claims about the local member."""

import pytest

from tests.engine.bench import UNPROBED, Bench, address_of, alive
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberRecovered,
    MemberSuspected,
    MemberUpdated,
    NameConflict,
    Reason,
)
from trio_gossip._model.members import INCARNATION_JUMP_MAX, INCARNATION_MAX, MemberState
from trio_gossip.codec.messages import Ack, Alive, Conflict, Dead, Ping, Suspect


def bench_with(*names, **changes):
    bench = Bench(**changes)
    bench.know(*names)
    bench.answer(*names)
    bench.clear()
    return bench


def test_an_unknown_member_is_added_and_gossiped():
    bench = Bench()
    bench.receive("a", alive("a", 5, meta=b"m"))
    [event] = bench.seen(MemberJoined)[1:]
    assert event.member == bench.member("a")
    assert (event.member.incarnation, event.member.meta, event.reason) == (5, b"m", "announced")
    bench.know("b")
    bench.wait(1.0)
    assert bench.messages(Alive, to="b")


def test_a_duplicate_alive_claim_changes_nothing():
    bench = bench_with("a")
    bench.receive("a", alive("a"))
    assert not bench.events
    assert not bench.sent, "a duplicate claim must get no response"


@pytest.mark.parametrize(
    "other", [{"address": Address("elsewhere", 7946)}, {"meta": b"other"}], ids=["address", "meta"]
)
def test_conflicting_claims_at_one_incarnation_are_sent_to_their_subject(other):
    # If two members have different addresses for a third at the same incarnation, neither claim can
    # win without this rule.
    bench = bench_with("a", "b")
    claim = alive("a", 1, **other)
    bench.receive("b", claim)
    assert bench.messages(Alive, to="a") == [claim], "the subject must get the claim to refute it"
    assert not bench.messages(Alive, to="b")
    assert not bench.events
    bench.clear()
    bench.receive("b", Suspect(1, "a", "b"), Suspect(1, "a", "me"), Dead(1, "a", "b"), claim)
    assert not bench.messages(Alive, to="a"), "a failed member must refute its dead claim instead"


@pytest.mark.parametrize(
    "changes", [{}, {"meta": b"new"}, {"versions": bytes((1, 2, 1, 0, 0, 0))}], ids=str
)
def test_a_higher_incarnation_emits_an_update_only_if_a_field_changed(changes):
    bench = bench_with("a")
    bench.receive("a", alive("a", 2, **changes))
    assert bench.member("a").incarnation == 2
    assert [event.previous.meta for event in bench.seen(MemberUpdated)] == [b""] * len(changes)
    assert len(bench.events) == len(changes)


def test_an_equal_incarnation_does_not_clear_a_suspicion_and_a_higher_one_does():
    bench = bench_with("a", "b")
    bench.receive("b", Suspect(1, "a", "b"))
    bench.receive("a", alive("a", 1))
    assert bench.state("a") is MemberState.SUSPECT
    bench.receive("a", alive("a", 2, meta=b"x"))
    assert bench.state("a") is MemberState.ALIVE
    [event] = bench.seen(MemberRecovered)
    assert (event.reason, event.accusers) == (Reason.REFUTED, ("b",))
    assert len(bench.seen(MemberUpdated)) == 1, "a recovery with new meta must also emit an update"
    bench.wait(60.0 - 35.0)
    assert not bench.seen(MemberFailed)


def test_an_accusation_of_an_unknown_member_is_counted_and_dropped():
    bench = bench_with("a")
    bench.receive("a", Suspect(1, "ghost", "a"), Dead(1, "ghost", "a"))
    assert bench.engine.member("ghost") is None
    assert (bench.count("suspect_unknown"), bench.count("dead_unknown")) == (1, 1)


def test_a_stale_accusation_is_ignored_and_answered_with_the_alive_claim():
    bench = bench_with("b")
    bench.know("a", incarnation=7)
    bench.clear()
    bench.receive("b", Suspect(6, "a", "b"))
    bench.receive("b", Dead(6, "a", "b"))
    assert bench.state("a") is MemberState.ALIVE
    claims_sent = [message for message in bench.messages(Alive, to="b") if message.name == "a"]
    assert [message.incarnation for message in claims_sent][:2] == [7, 7]
    assert bench.count("accusation_stale") == 2


def test_a_stale_accusation_relayed_by_a_third_member_is_not_answered():
    bench = bench_with("b", "c")
    bench.know("a", incarnation=7)
    bench.clear()
    bench.receive("c", Suspect(6, "a", "b"))
    assert not bench.messages(Alive, to="c")
    bench.receive("c", Suspect(6, "a", "nobody"))
    assert not bench.sent


@pytest.mark.long
def test_a_self_accusation_is_counted_and_ignored():
    bench = bench_with("a")
    bench.receive("a", Suspect(1, "a", "a"))
    assert bench.state("a") is MemberState.ALIVE
    assert bench.count("suspect_of_itself") == 1


def test_a_repeated_dead_claim_does_not_delay_reaping():
    bench = bench_with("a", "b")
    bench.receive("b", Dead(1, "a", "b"))
    bench.wait(20.0)
    bench.know("c")
    bench.receive("c", Dead(1, "a", "c"), Dead(2, "a", "c"))
    bench.wait(bench.config.reap_time - 20.0 + 0.1)
    assert any(event.member.name == "a" for event in bench.seen(MemberReaped))


def test_a_dead_member_returns_with_a_higher_incarnation():
    bench = bench_with("a", "b")
    bench.receive("b", Dead(1, "a", "b"))
    bench.receive("a", alive("a", 1))
    assert bench.state("a") is MemberState.FAILED
    bench.receive("a", alive("a", 2))
    assert bench.state("a") is MemberState.ALIVE
    assert len(bench.seen(MemberJoined)) == 1
    bench.wait(bench.config.reap_time + 1.0)
    assert not bench.seen(MemberReaped), "the reap timer of the earlier failure fired"


@pytest.mark.parametrize("first", ["failed", "left"])
def test_a_leave_overrides_a_failure_in_either_order(first):
    """This differs from memberlist, where the first message to arrive wins."""
    bench = bench_with("a", "b")
    goodbye, death = Dead(1, "a", "a"), Dead(1, "a", "b")
    bench.receive("b", *((death, goodbye) if first == "failed" else (goodbye, death)))
    assert bench.state("a") is MemberState.LEFT
    assert len(bench.seen(MemberLeft)) == 1


def test_a_claim_about_a_failed_member_with_a_higher_incarnation_is_remembered():
    bench = bench_with("a", "b")
    bench.receive("b", Dead(1, "a", "b"))
    bench.receive("b", Suspect(9, "a", "b"))
    bench.receive("a", alive("a", 8))
    assert bench.state("a") is MemberState.FAILED
    bench.receive("a", alive("a", 10))
    assert bench.state("a") is MemberState.ALIVE


def test_an_accusation_at_a_higher_incarnation_starts_the_suspicion_anew():
    bench = Bench(**UNPROBED)
    bench.know("a", "b", "c", "d", "e")
    bench.receive("b", Suspect(1, "a", "b"))
    bench.wait(3.0)
    bench.receive("c", Suspect(2, "a", "c"))
    assert len(bench.seen(MemberSuspected)) == 1
    bench.receive("d", Suspect(2, "a", "d"))
    bench.receive("e", Suspect(2, "a", "e"))
    bench.wait(3.9)
    assert bench.state("a") is MemberState.SUSPECT, "the 4 s timeout must start anew"
    bench.wait(0.8)  # a member that is not an accuser briefly waits for the accusers' verdict
    assert bench.state("a") is MemberState.FAILED


def test_a_large_incarnation_jump_is_capped():
    far = 7 * INCARNATION_JUMP_MAX
    bench = bench_with("a", "b")
    bench.receive("b", Suspect(far, "a", "b"))
    assert bench.state("a") is MemberState.SUSPECT
    assert bench.member("a").incarnation == 1 + INCARNATION_JUMP_MAX
    bench.receive("b", alive("a", far))
    assert bench.member("a").incarnation == 1 + 2 * INCARNATION_JUMP_MAX, (
        "a capped claim must still refute the suspicion"
    )
    assert bench.state("a") is MemberState.ALIVE
    bench.receive("b", Dead(far, "a", "b"))
    assert bench.member("a").incarnation == 1 + 3 * INCARNATION_JUMP_MAX
    assert {opened.address for opened in bench.opened()} == {address_of("a")}, (
        "a jump must be verified with the member itself"
    )
    bench.receive("x", alive("x", far))
    assert bench.member("x").incarnation == INCARNATION_JUMP_MAX
    assert bench.count("incarnation_far") == 4


def test_a_reaped_member_is_not_revived_by_a_stale_update():
    """Zombies: alive entries circulate for hours among members that missed the failure."""
    bench = bench_with("a", "b")
    bench.receive("b", Dead(5, "a", "b"))
    bench.wait(bench.config.reap_time + 0.1)
    bench.know("b", incarnation=50)
    bench.clear()
    bench.receive("b", alive("a", 5))
    assert bench.engine.member("a") is None
    assert not bench.messages(Dead), "a member that only relays the claim must get no response"
    bench.receive("a", alive("a", 5))
    assert [(m.incarnation, m.accuser) for m in bench.messages(Dead, to="a")] == [(5, "me")]
    bench.receive("a", alive("a", 6))
    assert bench.state("a") is MemberState.ALIVE


def test_a_stale_claim_from_a_reaped_member_is_answered_with_its_leave():
    bench = bench_with("a", "b")
    bench.receive("a", Dead(5, "a", "a"))
    bench.wait(bench.config.reap_time + 0.1)
    bench.clear()
    bench.receive("a", alive("a", 5))
    assert [message.accuser for message in bench.messages(Dead, to="a")] == ["a"]


@pytest.mark.parametrize(
    ("claims", "kind"),
    [
        ([Suspect(3, "a", "b")], Suspect),
        ([Dead(3, "a", "b")], Dead),
        ([Dead(3, "a", "a")], Dead),
        ([Alive(3, "a", Address("h-o", 7946), b"", b"\1\1\1\0\0\0", "b")], Alive),
    ],
)
def test_a_restarted_member_is_sent_the_claim_it_must_refute(claims, kind):
    """After a mass restart, dead@100 must reach a member that restarted at incarnation 1."""
    bench = bench_with("a", "b")
    bench.receive("b", *claims)
    bench.clear()
    bench.receive("a", alive("a", 2))
    responses = [message for message in bench.messages(kind, to="a") if message.name == "a"]
    assert responses[0].incarnation == 3


def test_a_reply_to_an_unknown_address_is_no_larger_than_the_request():
    bench = bench_with("b")
    long_name = "a" * 200
    bench.receive("b", alive(long_name, 9, meta=b"x" * 500, address=address_of("a")))
    bench.clear()
    stranger = Address("h-stranger", 9)
    bench.receive(stranger, alive(long_name, 8, address=stranger))
    assert not [sent for sent in bench.sent if sent.address == stranger]
    assert bench.count("answer_withheld") == 1


def test_a_deadline_shortened_into_the_past_is_not_counted_as_a_stall():
    """A shortened deadline in the past must not look like a late wake-up.

    That would pause the engine's clock, stop its probes and worsen its health score.
    """
    bench = Bench(**UNPROBED)
    bench.know("a", "b", "c", "d", "e")
    bench.receive("b", Suspect(1, "a", "b"))
    bench.wait(9.0)
    assert bench.state("a") is MemberState.SUSPECT
    bench.receive("c", Suspect(1, "a", "c"))
    bench.receive("d", Suspect(1, "a", "d"))
    assert bench.engine.next_deadline >= bench.now
    bench.wait(0.5)  # wait for the final ping to time out
    assert bench.state("a") is MemberState.FAILED
    statistics = bench.engine.statistics()
    assert statistics.stalls == 0
    assert bench.count("stalled") == 0


def test_a_failed_member_pinging_from_another_port_is_sent_its_dead_claim():
    bench = Bench()
    bench.know("a", "b")
    bench.receive("b", Dead(1, "a", "b"))
    bench.clear()
    ping = Ping(7, "me", "a")
    bench.receive(Address("h-a", 7999), ping)
    [accusation] = bench.messages(Dead)
    assert (accusation.name, accusation.incarnation) == ("a", 1)
    assert bench.count("answer_withheld") == 1, "a stranger must get no more bytes than it sent"


# -- claims about ourselves -------------------------------------------------------------


def test_an_accusation_is_refuted_with_the_next_incarnation():
    bench = Bench()
    bench.know("a")
    bench.clear()
    for number, claim in enumerate((Suspect(10, "me", "a"), Dead(11, "me", "a"))):
        bench.receive("a", claim)
        assert bench.engine.local.incarnation == 11 + number
        claims_sent = [message for message in bench.messages(Alive, to="a") if message.name == "me"]
        assert claims_sent[-1].incarnation == 11 + number
    assert bench.engine.health_score == 1, "the penalty must apply at most once between two probes"
    assert bench.count("refuted") == 2


def test_a_refutation_goes_directly_to_the_sender_and_the_first_accusers():
    bench = Bench()
    names = [f"n{number}" for number in range(9)]
    bench.know("a", *names)
    bench.receive("a", Dead(1, "n1", "a"))
    bench.clear()
    others = (("a", 0), ("n1", 0), *((name, 0) for name in names[2:6]))
    bench.receive("a", Suspect(10, "me", names[0], 0, 0, others))
    recipients = [sent.address for sent in bench.sent if alive("me", 11, life=10) in sent.messages]
    assert recipients == [address_of(name) for name in ("a", "n0", "n2")], (
        "the refutation must go to the sender, and to the active ones of the first four accusers"
    )


def test_a_stale_accusation_is_answered_without_a_health_penalty():
    bench = Bench()
    bench.know("a")
    bench.clear()
    bench.receive("a", Suspect(9, "me", "a"))
    assert bench.engine.local.incarnation == 10
    assert bench.engine.health_score == 0
    assert bench.messages(Alive, to="a")[0].incarnation == 10


def test_a_far_higher_incarnation_is_refuted_in_bounded_steps():
    """A single forged claim must not push a member to the highest possible incarnation."""
    bench = Bench()
    bench.know("a")
    held = Dead(10 + 3 * INCARNATION_JUMP_MAX, "me", "a")
    start = bench.engine.local.incarnation
    for step in range(1, 4):
        bench.receive("a", held)
        assert bench.engine.local.incarnation - start <= step * (INCARNATION_JUMP_MAX + 1)
    bench.receive("a", held)
    assert bench.engine.local.incarnation == held.incarnation + 1


def test_a_claim_with_our_former_meta_or_address_is_refuted():
    bench = Bench()
    bench.know("a")
    bench.receive("a", alive("me", 10, meta=b"former"))
    assert bench.engine.local.incarnation == 11
    bench.receive("a", alive("me", 20, address=address_of("old")))
    assert bench.engine.local.incarnation == 11, "these refutations must be rate-limited"
    bench.wait(0.2)
    bench.receive("a", alive("me", 20, address=address_of("old")))
    assert bench.engine.local.incarnation == 21
    assert bench.engine.local.address == address_of("me")
    assert bench.engine.local.meta == b""


def test_the_maximum_incarnation_is_never_exceeded():
    step = INCARNATION_JUMP_MAX - 1
    bench = Bench(incarnation=INCARNATION_MAX - step)
    bench.know("a")
    bench.receive("a", alive("me", INCARNATION_MAX, meta=b"x"))
    assert bench.engine.local.incarnation == INCARNATION_MAX - step
    assert bench.count("incarnation_exhausted") == 1


def test_a_leaving_member_refutes_nothing():
    bench = Bench()
    bench.know("a")
    bench.do("leave", token=1)
    bench.receive("a", Suspect(10, "me", "a"), alive("me", 10, meta=b"x"), Dead(10, "me", "a"))
    assert bench.engine.local.incarnation == 10


def test_a_conflict_is_reported_once_for_each_claimant():
    bench = Bench()
    bench.know("a")
    mine, other = address_of("me"), Address("h-twin", 7)
    bench.receive("a", Conflict("me", mine, other), Conflict("me", mine, other))
    bench.receive("a", Conflict("me", other, mine))
    [event] = bench.seen(NameConflict)
    assert (event.existing.name, event.other) == ("me", other)
    bench.wait(61.0)
    bench.know("a", incarnation=100)
    bench.receive("a", Conflict("me", other, mine))
    assert len(bench.seen(NameConflict)) == 2


def test_an_invalid_conflict_message_is_counted_and_ignored():
    bench = Bench()
    bench.know("a")
    mine, other = address_of("me"), Address("h-twin", 7)
    bench.receive(Address("h-stranger", 1), Conflict("me", mine, other))
    bench.receive("a", Conflict("you", mine, other))
    bench.receive("a", Conflict("me", mine, mine))
    assert not bench.seen(NameConflict)
    assert bench.count("conflict_ignored") == 2


def test_conflict_events_are_rate_limited():
    """Fifty packets with invented claimants could otherwise cause six thousand events."""
    bench = Bench()
    bench.know("a")
    for port in range(1, 200):
        bench.receive("a", Conflict("me", address_of("me"), Address("h-twin", port)))
    assert len(bench.seen(NameConflict)) == 64
    assert bench.count("conflict_ignored") == 135
    bench.answer("a")
    bench.wait(61.0)
    bench.receive("a", Conflict("me", address_of("me"), Address("h-twin", 500)))
    assert len(bench.seen(NameConflict)) == 65


@pytest.mark.long
@pytest.mark.parametrize("left", [False, True])
def test_a_reaped_member_pinging_from_a_new_address_is_sent_its_dead_claim(left):
    """Otherwise the member stays unknown until its tombstone expires, a day later.

    Its claims are stale, the response to them goes to its old address, and its pings are only
    acked.
    """
    bench = Bench()
    bench.know("a", "b", incarnation=7)
    bench.answer("b")
    bench.receive("b", Dead(7, "a", "a" if left else "b"))
    bench.wait(40.0)
    assert bench.engine.member("a") is None
    bench.clear()
    elsewhere = Address("h-elsewhere", 7946)
    bench.receive(elsewhere, Ping(1, "me", "a", None))
    (claim,) = bench.messages(Dead, to=elsewhere)
    assert (claim.incarnation, claim.name, claim.is_goodbye) == (7, "a", left)
    bench.receive(elsewhere, alive("a", 8, address=elsewhere))
    assert bench.member("a").address == elsewhere
    bench.clear()
    bench.receive(elsewhere, Ping(2, "me", "a", None))
    assert not bench.messages(Dead)
    assert bench.messages(Ack, to=elsewhere)


@pytest.mark.parametrize("detector", ["evidence", "memberlist"])
def test_an_accusation_in_the_name_of_its_own_subject_is_ignored(detector):
    bench = bench_with("a", "b", detector=detector)
    bench.receive("b", Suspect(1, "a", "a"))
    assert bench.state("a") is MemberState.ALIVE
    assert bench.count("suspect_of_itself") == 1


def test_learning_the_life_of_a_failed_member_does_not_postpone_its_reaping():
    bench = bench_with("a", "b", reap_time=1.0, gossip_to_dead_time=0.1)
    bench.receive("b", Dead(1, "a", "b"))
    bench.wait(0.6)
    bench.receive("b", alive("a", life=7))
    assert bench.member("a").life == 7
    bench.wait(0.6)
    assert bench.engine.member("a") is None


def test_a_member_that_has_refuted_a_suspicion_is_not_reaped():
    bench = bench_with("a", "b", reap_time=1.0, gossip_to_dead_time=0.1)
    bench.receive("b", Suspect(1, "a", "b"))
    bench.receive("a", alive("a", 2))
    bench.wait(1.1)
    assert bench.state("a") is MemberState.ALIVE
