"""Anti-entropy by comparing two membership tables bucket by bucket."""

from struct import pack

import pytest

from tests.engine.bench import Bench, address_of, alive, settled
from tests.engine.clusters import cluster
from trio_gossip.codec._native.summary import BUCKETS
from trio_gossip.codec.messages import BucketRows, BucketSums, BucketWants, Dead, Leave, SyncOpen
from trio_gossip.engine._anti_entropy import buckets
from trio_gossip.engine._anti_entropy.buckets import ALL_BUCKETS, ANSWERS_PER_SECOND, RECORDS_MAX
from trio_gossip.engine._changelog import ChangeLog
from trio_gossip.engine.membership._digest import bucket_of, id_of, mark_of
from trio_gossip.testing.checkers.inside import context_of


def digests_of(made, **changed):
    """Return the bench's bucket digests, with an offset added to each named member's bucket."""
    digests = list(made.engine._context.table.tally.buckets)
    for name, more in changed.items():
        at = bucket_of(mark_of(name))
        digests[at] = (digests[at] + more) % 2**32
    return pack(f">{BUCKETS}I", *digests)


def bits(*names):
    found = 0
    for name in names:
        found |= 1 << bucket_of(mark_of(name))
    return found


def packed_entry(name, incarnation):
    return id_of(mark_of(name)).to_bytes(3, "big") + (incarnation % 2**32).to_bytes(4, "big")


def ids(*names):
    return b"".join(id_of(mark_of(name)).to_bytes(3, "big") for name in names)


def start_comparison(made, peer="a"):
    """Start a comparison; return its sequence number and a list that receives the result."""
    made.clear()
    ended = []
    made.engine._components.buckets.start(peer, ended.append)
    made.handle_outputs(made.engine._context.outbox.drain())
    ((sent, request),) = [(sent, message) for sent in made.sent for message in sent.messages]
    assert sent.address == address_of(peer)
    assert request == BucketSums(request.sequence, "me", digests_of(made))
    made.clear()
    return request.sequence, ended


def responses_to(made, *changed):
    """Return the responses to a peer whose table differs in the ``changed`` members."""
    made.clear()
    made.receive("a", BucketSums(1, "a", digests_of(made, **dict.fromkeys(changed, 1))))
    return made.messages(BucketRows, "a")


# -- the responder ---------------------------------------------------------------------------------


@pytest.mark.long
def test_many_entries_are_split_into_packets_of_whole_buckets():
    made = settled("a")
    names = [f"n{number}" for number in range(400)]
    made.know(*names)
    responses = responses_to(made, *names)
    assert 2 < len(responses) <= buckets.ROW_PACKETS_MAX
    assert sum(len(response.rows) for response in responses) == 7 * 402
    together = 0
    for response in responses:
        assert not together & response.buckets
        together |= response.buckets
    for sent in made.sent:
        assert sent.size <= 1400


@pytest.mark.long
@pytest.mark.parametrize("most", [1, 8])
def test_an_oversized_difference_requests_a_full_push_pull(most, monkeypatch):
    monkeypatch.setattr(buckets, "ROW_PACKETS_MAX", most)
    if most > 1:  # put all entries in one bucket, which then exceeds a packet
        monkeypatch.setattr(buckets, "bucket_of", lambda mark: bucket_of(mark_of("a")))
    made = settled("a")
    names = [f"n{number}" for number in range(400)]
    made.know(*names)
    assert responses_to(made, *names) == [BucketRows(1, "me", ALL_BUCKETS, b"")]


def test_comparisons_are_limited_to_members_and_rate_limited():
    made = settled("a", "b")
    digests = digests_of(made, b=1)
    made.receive("stranger", BucketSums(1, "stranger", digests))
    made.receive("b", BucketSums(1, "a", digests))
    assert not made.sent
    assert made.count("repair_refused") == 2
    for number in range(6):
        made.receive("a", BucketSums(number, "a", digests))
    assert len(made.messages(BucketRows)) == ANSWERS_PER_SECOND
    assert made.count("repair_busy") == 2


def wants(made, wanted=b"", offered=b"", sequence=1):
    made.clear()
    made.receive("a", BucketWants(sequence, "a", wanted, offered))
    return [message for sent in made.sent for message in sent.messages]


def test_the_responder_sends_wanted_entries_and_missed_departures():
    made = settled("a", "b", "c", "d", "e")
    made.receive("d", Leave(1, 1, "d"))
    made.receive("a", Dead(1, "e", "a"))
    responses_to(made, "b")
    messages = wants(made, ids("b", "nobody"), ids("c", "d", "e"))
    assert messages == [alive("b"), Dead(1, "d", "d"), Dead(1, "e", "me")]
    assert made.count("repair_told") == 3
    # A peer may request entries only once for each packet of entries that it was sent.
    assert wants(made, ids("b")) == []
    assert made.count("repair_refused") == 1


@pytest.mark.long
def test_the_leave_of_a_reaped_member_is_sent_from_its_tombstone():
    made = settled("a", "b")
    made.receive("b", Leave(1, 1, "b"))
    made.answer("a")
    made.wait(60.0)
    assert made.engine.member("b") is None
    responses_to(made, "b")
    assert wants(made, offered=ids("b")) == [Dead(1, "b", "b")]


@pytest.mark.long
def test_each_packet_of_entries_allows_one_request_for_claims():
    made = settled("a")
    names = [f"n{number}" for number in range(400)]
    made.know(*names)
    count = len(responses_to(made, *names))
    for _ in range(count):
        assert len(wants(made, ids(*names))) == RECORDS_MAX
    assert wants(made, ids(*names)) == []


def test_a_request_for_claims_without_a_comparison_is_rejected(monkeypatch):
    monkeypatch.setattr(buckets, "COMPARISONS_MAX", 1)
    made = settled("a", "b")
    assert wants(made, ids("b")) == []
    responses_to(made, "b")
    assert wants(made, ids("b"), sequence=2) == []
    made.receive("b", BucketWants(1, "a", ids("b"), b""))
    made.receive("b", BucketSums(5, "b", digests_of(made, b=1)))  # evicts the first comparison
    assert wants(made, ids("b")) == []
    assert made.count("repair_refused") == 4
    assert made.count("repair_told") == 0


# -- the initiator ---------------------------------------------------------------------------------


def test_the_initiator_sends_newer_entries_and_requests_missing_ones():
    made = Bench()
    for name, incarnation in (("a", 1), ("b", 5), ("c", 5), ("d", 5)):
        made.know(name, incarnation=incarnation)
    sequence, ended = start_comparison(made)
    all_buckets = bits("me", "a", "b", "c", "d", "new")
    entries = (
        packed_entry("me", 10)
        + packed_entry("a", 1)
        + packed_entry("b", 4)
        + packed_entry("c", 6)
        + packed_entry("new", 1)
    )
    made.receive("a", BucketRows(sequence, "a", all_buckets, entries))
    messages = [message for sent in made.sent for message in sent.messages]
    assert messages[:-1] == [alive("b", 5), alive("d", 5)]
    want = messages[-1]
    assert want == BucketWants(sequence, "me", want.wanted, ids("b", "d"))
    assert want.wanted == ids("c", "new")
    assert ended == [True]


def test_incarnations_are_compared_as_serial_numbers():
    made = Bench()
    made.know("a", incarnation=2**32 + 5)
    sequence, _ = start_comparison(made)
    made.receive("a", BucketRows(sequence, "a", bits("a"), packed_entry("a", 2**32 - 5)))
    (want,) = made.messages(BucketWants)
    assert (want.wanted, want.told[:3]) == (b"", ids("a"))


def test_a_comparison_without_differences_reports_false():
    made = settled("a")
    sequence, ended = start_comparison(made)
    made.receive("a", BucketRows(sequence, "a", 0, b""))
    assert ended == [False]
    assert not made.sent


def test_an_oversized_difference_falls_back_to_push_pull():
    made = settled("a")
    sequence, ended = start_comparison(made)
    made.receive("a", BucketRows(sequence, "a", ALL_BUCKETS, b""))
    (opened,) = made.opened()
    assert (opened.address, opened.peer_name) == (address_of("a"), "a")
    assert ended == [True]
    made.do("exchange_opened", opened.exchange)
    assert isinstance(made.frames_sent(opened.exchange)[0], SyncOpen)


def test_entries_of_all_buckets_that_fit_one_packet_need_no_stream():
    made = settled("a")
    sequence, _ = start_comparison(made)
    made.receive("a", BucketRows(sequence, "a", ALL_BUCKETS, packed_entry("new", 1)))
    assert not made.opened()
    assert [request.wanted for request in made.messages(BucketWants)] == [ids("new")]


def test_unsolicited_or_excess_entry_packets_are_rejected(monkeypatch):
    monkeypatch.setattr(buckets, "COMPARISONS_MAX", 1)
    made = settled("a", "b")
    start_comparison(made)
    sequence, ended = start_comparison(made)
    entries = BucketRows(sequence, "a", bits("new"), packed_entry("new", 1))
    made.receive("a", BucketRows(sequence + 1, "a", bits("new"), packed_entry("new", 1)))
    made.receive("b", BucketRows(sequence, "b", bits("new"), packed_entry("new", 1)))
    made.receive("b", entries)
    assert made.count("repair_refused") == 3
    assert not made.sent
    for _ in range(buckets.ROW_PACKETS_MAX + 2):
        made.receive("a", entries)
    assert made.count("repair_refused") == 5
    assert len(ended) == buckets.ROW_PACKETS_MAX


# -- both sides ------------------------------------------------------------------------------------


def missed(world, victim, subject, *, logged):
    """Raise the incarnation of ``subject`` everywhere but at ``victim``, without gossip."""
    for name, process in world.processes.items():
        context = context_of(process)
        entry = context.table.get(subject)
        if name != victim:
            newer = alive_again(entry.member)
            context.table.replace(entry, newer, now=context.now)
        if not logged:
            context.table.tally.log = ChangeLog()


def alive_again(member):
    return type(member)(
        member.name,
        member.address,
        member.state,
        member.incarnation + 1,
        member.meta,
        member.versions,
    )


@pytest.mark.long
@pytest.mark.parametrize("logged", [True, False])
def test_a_missed_update_is_repaired_within_some_probes(logged):
    world = cluster("a", "b", "c", "d", push_pull_interval=1e6)
    world.run(10.0)
    missed(world, "d", "b", logged=logged)
    assert not world.agree()
    assert world.run_until(world.agree, 8.0)
    started = [
        process.engine.statistics().counters.get("repair_started", 0)
        for process in world.processes.values()
    ]
    assert (sum(started) > 0) is not logged
