"""Digests on pings and acks: which differences cause a response, an update or a comparison.

A digest is a sum with one term for each active member. So a peer that has missed a join has our
digest minus that term, and a peer that has missed a leave has our digest plus that term.
"""

from itertools import pairwise
from typing import ClassVar

import pytest

from tests.engine.bench import Bench, address_of, alive, settled
from tests.engine.detecting import (
    OTHERS,
    accuse,
    accusing,
    is_suspected,
    ping_reqs_of,
    start_probe,
    watching,
)
from trio_gossip._model.addresses import Address
from trio_gossip.codec._native.summary import EQUAL, EXPLAINED, pack_sum, pack_sums, unpack_sums
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    BucketRows,
    BucketSums,
    Dead,
    IndirectPing,
    Leave,
    Ping,
    Suspect,
    UserMessage,
)
from trio_gossip.engine._anti_entropy.summaries import (
    IGNORE_SECONDS,
    INTRODUCTIONS,
    INTRODUCTIONS_PER_SECOND,
    TRIES,
)
from trio_gossip.engine._plane import SUM_MASK, total_of
from trio_gossip.engine.membership._digest import term_of

OLD = 20
"""The encoded form of an age of nine minutes."""
YOUNG = 3
"""The encoded form of an age of a few milliseconds, at which updates may still be in flight."""
ODD = 0x123456789ABCDEF
"""A difference that no change explains. Tests vary it, because a repeated one is soon ignored."""


def digest(made):
    return made.engine._context.table.tally.digest


def term(made, name):
    return term_of(made.member(name))


def reply_to_ping(made, name, less):
    """Receive a ping whose digest is ours minus ``less``; return the messages sent in reply."""
    made.clear()
    total = total_of(made.engine._components.planes)
    made.receive(name, Ping(7, "me", name, None, pack_sum((total - less) & SUM_MASK)))
    return [message for sent in made.sent for message in sent.messages]


def probe(made, less, age=OLD, summary=None):
    """Wait for a probe, and ack it with a digest that is ours minus ``less``."""
    sent, ping = made.wait_for(Ping)
    made.clear()
    if summary is None:
        summary = pack_sums(age, {0: (digest(made) - less) & SUM_MASK}) if less else EQUAL
    made.receive(sent.address, Ack(ping.sequence, b"", summary))
    return ping.target


class State:
    """A stub for a service's plane."""

    code: ClassVar[int] = 5

    def __init__(self):
        self.digest = 99
        self.changed_at = 0.0
        self.known = {}
        self.reconciled = []

    def explain(self, difference):
        return [self.known[difference]] if difference in self.known else []

    def reconcile(self, peer, ended):
        self.reconciled.append(peer)


def with_state(made):
    plane = State()
    made.engine._components.planes.append(plane)
    return plane


# -- incoming pings -------------------------------------------------------------------------------


def test_an_equal_digest_is_acked_with_the_equal_marker():
    assert reply_to_ping(settled("a", "b"), "a", 0) == [Ack(7, b"", EQUAL)]


def test_a_missed_join_is_piggybacked_on_the_ack():
    made = settled("a", "b")
    assert reply_to_ping(made, "a", term(made, "b")) == [Ack(7, b"", EXPLAINED), alive("b")]
    assert made.count("repair_explained") == made.count("repair_told") == 1


def test_a_missed_leave_failure_or_suspicion_is_piggybacked_on_the_ack():
    made = settled("a", "b", "c", "d")
    lost = term(made, "b")
    made.receive("b", Leave(1, 1, "b"))
    assert reply_to_ping(made, "a", -lost) == [Ack(7, b"", EXPLAINED), Dead(1, "b", "b")]
    lost = term(made, "c")
    made.receive("a", Dead(1, "c", "a"))
    assert reply_to_ping(made, "a", -lost) == [Ack(7, b"", EXPLAINED), Dead(1, "c", "me")]
    before = term(made, "d")
    made.receive("a", Suspect(2, "d", "a"))
    reply = reply_to_ping(made, "a", term(made, "d") - before)
    assert reply == [Ack(7, b"", EXPLAINED), Suspect(2, "d", "a")]


def test_an_old_failure_is_sent_as_a_suspicion():
    # The peer may have been on the same side of a partition as that member.
    made = settled("a", "b")
    lost = term(made, "b")
    made.receive("a", Dead(1, "b", "a"))
    made.answer("a")
    made.wait(9.0)
    assert reply_to_ping(made, "a", -lost)[1] == Dead(1, "b", "me")
    made.wait(2.0)
    assert reply_to_ping(made, "a", -lost)[1] == Suspect(1, "b", "me")
    made.wait(30.0)
    assert made.engine.member("b") is None
    made.wait(IGNORE_SECONDS)
    assert reply_to_ping(made, "a", -lost)[1] == Suspect(1, "b", "me")


@pytest.mark.long
def test_no_update_is_sent_after_the_tombstone_expires():
    made = settled("a", "b", tombstone_time=30.0)
    lost = term(made, "b")
    made.receive("a", Dead(1, "b", "a"))
    made.answer("a")
    made.wait(70.0)
    assert [type(message) for message in reply_to_ping(made, "a", -lost)] == [Ack]


def test_an_unexplained_difference_is_acked_with_digests_and_their_age():
    made = settled("a", "b")
    (ack,) = reply_to_ping(made, "a", ODD)
    age, digests = unpack_sums(ack.summary)
    assert digests == {0: digest(made)}
    assert age == 13  # 4,096 to 8,191 milliseconds since the members joined
    made.know("c")
    (ack, *_) = reply_to_ping(made, "a", ODD)
    assert unpack_sums(ack.summary)[0] == 0


def test_many_records_take_several_packets():
    made = settled("a")
    known = digest(made)
    for number in range(20):
        made.receive(f"n{number}", alive(f"n{number}", meta=bytes(200)))
    reply = reply_to_ping(made, "a", digest(made) - known)
    assert reply[0] == Ack(7, b"", EXPLAINED)
    assert [message.name for message in reply[1:]] == [f"n{number}" for number in range(20)]
    assert len(made.sent) == 4
    assert max(sent.size for sent in made.sent) <= 1400


def test_a_record_over_the_packet_limit_is_not_sent():
    made = settled("a", packet_limit=900)
    name = "n" * 250
    where = Address("h" * 250, 1)
    made.receive("a", alive(name, address=where, meta=bytes(500)))
    assert made.member(name).address == where
    before = made.count("message_too_large")
    assert reply_to_ping(made, "a", term(made, name)) == [Ack(7, b"", EXPLAINED)]
    while probe(made, term(made, name)) != "a":
        pass
    assert not made.sent
    assert made.count("message_too_large") - before >= 2


def test_unknown_failed_or_misaddressed_senders_get_no_repair():
    made = settled("a", "b")
    difference = term(made, "b")
    summary = pack_sum((digest(made) - difference) & SUM_MASK)

    def ack_summaries(name, source):
        made.clear()
        made.receive(source, Ping(7, "me", name, None, summary))
        assert not made.messages(Alive)
        return [ack.summary for ack in made.messages(Ack)]

    assert ack_summaries("stranger", "stranger") == [b""]
    assert ack_summaries("a", "elsewhere") == [b""]
    assert ack_summaries("a", "b") == [b""]
    assert ack_summaries("me", "a") == [b""]
    # A ping with a different reply address triggers no anti-entropy at that address.
    made.clear()
    made.receive("a", Ping(7, "me", "a", address_of("b"), summary))
    assert [sent.messages for sent in made.sent] == [[Ack(7)]]
    made.receive("b", Dead(1, "a", "b"))
    assert ack_summaries("a", "a") == [b""]


def test_a_leaving_member_acks_without_a_digest():
    made = settled("a", "b")
    made.do("leave", token=1)
    (ack,) = [each for each in reply_to_ping(made, "a", ODD) if isinstance(each, Ack)]
    assert ack.summary == b""


# -- outgoing pings -------------------------------------------------------------------------------


def test_a_ping_carries_the_combined_digest_of_all_planes():
    made = settled("a")
    with_state(made)
    _, ping = made.wait_for(Ping)
    assert ping.summary == pack_sum((digest(made) + 99) & SUM_MASK)


def test_an_intermediary_sends_missing_updates_to_the_target():
    """The intermediary may be the only member that can reach the target."""
    made = settled("a", "b", "c")
    made.receive("a", IndirectPing(5, "b", address_of("b"), "a", 500))
    [ping] = made.messages(Ping, to="b")
    assert ping.summary == pack_sum(total_of(made.engine._components.planes))
    made.clear()
    digests = pack_sums(OLD, {0: (digest(made) - term(made, "c")) & SUM_MASK})
    made.receive("b", Ack(ping.sequence, b"", digests))
    assert made.messages(Ack, to="a") == [Ack(5)]
    assert [claim.name for claim in made.messages(Alive, to="b")] == ["c"]


def test_a_difference_between_stable_tables_starts_a_comparison_at_once():
    made = settled("a")
    probe(made, ODD)
    (request,) = made.messages(BucketSums)
    assert request.source == "me"
    assert made.count("repair_started") == made.count("repair_unexplained") == 1


@pytest.mark.parametrize("mine", [True, False], ids=["a local change", "a change at the peer"])
def test_a_recent_change_on_either_side_delays_the_comparison(mine):
    made = settled("a")
    for count in range(1, 4):
        if mine:
            made.wait(0.5)
            made.receive("a", alive("b", 1 + count))
        probe(made, ODD + count, OLD if mine else YOUNG)
        assert made.count("repair_unexplained") == count
        # The third difference in a row (MISMATCHES) starts a comparison despite the changes.
        assert len(made.messages(BucketSums)) == (count == 3)


def test_an_equal_digest_resets_the_count_of_differences():
    made = settled("a")
    for less in (ODD, ODD, 0, ODD, ODD):
        probe(made, less, YOUNG)
        assert not made.messages(BucketSums)
    probe(made, ODD, YOUNG)
    assert made.messages(BucketSums)


def test_a_difference_that_has_gone_since_the_ping_postpones_the_comparison():
    made = settled("a")
    probe(made, ODD, YOUNG)
    probe(made, ODD, YOUNG)
    probe(made, 0, summary=pack_sums(YOUNG, {0: digest(made)}))
    probe(made, ODD, YOUNG)
    assert not made.count("repair_started")


def test_a_difference_that_a_peer_explains_does_not_postpone_the_comparison():
    made = settled("a")
    probe(made, ODD, YOUNG)
    probe(made, ODD, YOUNG)
    probe(made, 0, summary=EXPLAINED)
    probe(made, ODD, YOUNG)
    assert made.messages(BucketSums)


@pytest.mark.long
def test_comparisons_begin_at_most_once_a_second():
    made = settled("a", scan_interval=0.3)
    began = []
    for number in range(20):
        probe(made, ODD + number)
        began += [made.now] * len(made.messages(BucketSums))
    assert len(began) > 3
    for one, other in pairwise(began):
        # START_SECONDS with its jitter, plus up to two scan intervals until the next probe.
        assert 0.75 <= other - one <= 1.25 + 0.6


def test_comparisons_back_off_until_one_finds_a_difference():
    made = settled("a", awareness_max=1)
    for wait in (2.0, 4.0, 8.0, 16.0, 30.0, 30.0):
        while not made.messages(BucketSums):
            probe(made, int(ODD + made.now * 1000))
        (request,) = made.messages(BucketSums)
        # The peer reports that no bucket differs.
        made.receive("a", BucketRows(request.sequence, "a", 0, b""))
        assert made.engine._components.anti_entropy._backoff == wait
    assert made.count("repair_vain") == 6
    while not made.messages(BucketSums):
        probe(made, int(ODD + made.now * 1000))
    (request,) = made.messages(BucketSums)
    # The peer reports that all 64 buckets differ.
    made.receive("a", BucketRows(request.sequence, "a", 2**64 - 1, bytes(7)))
    assert made.engine._components.anti_entropy._backoff == 1.0


def test_a_record_that_a_peer_rejects_is_resent_with_backoff():
    """A reply of two messages is the ack and the record. A reply of one is only the ack."""
    made = settled("a", "b")
    refused = term(made, "b")
    for _ in range(TRIES):
        assert len(reply_to_ping(made, "a", refused)) == 2
    for _ in range(3):
        assert [type(message) for message in reply_to_ping(made, "a", refused)] == [Ack]
    assert made.count("repair_held") == 3
    # Another peer may simply have missed the update.
    assert len(reply_to_ping(made, "b", refused)) == 2
    made.answer("a", "b")
    for wait in (IGNORE_SECONDS, 2 * IGNORE_SECONDS, 4 * IGNORE_SECONDS):
        made.wait(wait - 1.0)
        assert len(reply_to_ping(made, "a", refused)) == 1
        made.wait(2.0)
        assert len(reply_to_ping(made, "a", refused)) == 2


def test_a_persistent_difference_suspends_comparisons():
    made = settled("a")
    for _ in range(10):
        probe(made, ODD)
    assert made.count("repair_started") == TRIES
    assert made.count("repair_held") > 0


def test_unexpected_acks_and_acks_without_digests_start_no_repair():
    made = settled("a")
    odd = pack_sums(OLD, {0: ODD})
    made.receive("a", Ack(12345, b"", odd))
    probe(made, 0, summary=b"")
    _, ping = made.wait_for(Ping)
    made.receive("elsewhere", Ack(ping.sequence ^ 1, b"", odd))
    assert made.count("repair_unexplained") == 0


# -- planes ---------------------------------------------------------------------------------------


def test_each_plane_is_compared_and_repaired_separately():
    made = settled("a", "b")
    state = with_state(made)
    state.known[7] = UserMessage("me", b"record")
    assert reply_to_ping(made, "a", 7) == [Ack(7, b"", EXPLAINED), UserMessage("me", b"record")]
    (ack,) = reply_to_ping(made, "a", ODD)
    assert unpack_sums(ack.summary)[1] == {0: digest(made), 5: 99}
    # Membership and state both differ, and the change logs explain both differences.
    # The stub has code 5 and digest 99, so 92 differs by the 7 that it can explain.
    digests = {0: (digest(made) - term(made, "b")) & SUM_MASK, 5: 92}
    probe(made, 1, summary=pack_sums(OLD, digests))
    assert [each for sent in made.sent for each in sent.messages] == [
        alive("b"),
        UserMessage("me", b"record"),
    ]
    # State differs, and its change log does not explain the difference.
    target = probe(made, 1, summary=pack_sums(OLD, {0: digest(made), 5: 1}))
    assert state.reconciled == [target]
    assert not made.messages(BucketSums)


def test_planes_that_only_one_side_has_are_ignored():
    made = settled("a")
    for digests in ({0: digest(made), 9: 5}, {9: 5}):
        probe(made, 1, summary=pack_sums(OLD, digests))
    assert made.count("repair_unexplained") == 0
    with_state(made)
    probe(made, 1, summary=pack_sums(OLD, {0: digest(made)}))
    assert made.count("repair_unexplained") == 0


# -- introducing ourselves to a peer that does not seem to know us --------------------------------


def probed(made):
    """Ack the next probe without a summary; return the ``Alive`` messages sent in reply."""
    sent, ping = made.wait_for(Ping)
    made.clear()
    made.receive(sent.address, Ack(ping.sequence))
    return made.messages(Alive, to=sent.address)


def test_acks_without_a_digest_trigger_rate_limited_introductions():
    """The peer may simply have summaries disabled, so the introductions are rate-limited."""
    made = Bench()
    made.know("a")
    began = made.now
    replies = [probed(made) for _ in range(30)]
    most = INTRODUCTIONS + INTRODUCTIONS_PER_SECOND * (made.now - began)
    introductions = [messages for messages in replies if messages]
    assert introductions == [[made.engine._context.own_claim()]] * len(introductions)
    assert replies[0]
    assert most - 1 <= len(introductions) <= most


def test_no_introduction_is_sent_when_digests_are_disabled():
    made = Bench(summaries=False)
    made.know("a")
    assert probed(made) == []


def test_a_forwarded_ack_triggers_no_introduction():
    """A forwarded ack has no summary, even if the intermediary knows us."""
    made = watching("x", *OTHERS, summaries=True)
    ping = start_probe(made)
    intermediary = ping_reqs_of(made, ping.sequence)[0].address
    made.receive(intermediary, Ack(ping.sequence))
    assert not made.messages(Alive, to=intermediary)


def test_a_restarted_suspect_with_an_empty_table_can_refute():
    accuser = accusing(summaries=True, scan_interval=1.0)
    restarted = Bench(name="x", meta=b"longer than what a stranger is answered" * 5)
    while not accuser.messages(Alive, to="x"):
        ping, _ = accuser.wait_for(Ping)
        restarted.clear()
        if ping.address == address_of("x"):
            restarted.receive("me", *ping.messages)
            assert not restarted.messages(Alive), (
                "the refutation is too large for an unknown sender"
            )
            accuser.receive("x", *restarted.messages(Ack))
    assert is_suspected(accuser, "x")
    restarted.receive("me", *accuser.messages(Alive, to="x"))
    restarted.clear()
    restarted.receive("me", accuse("x", "me"))
    accuser.receive("x", *restarted.messages(Alive, to="me"))
    assert not is_suspected(accuser, "x")
