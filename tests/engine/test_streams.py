"""Stream traffic in the engine: joins, push/pull, pings and refusals."""

import attrs
import pytest

from tests.engine.bench import CODEC, UNPROBED, Bench, address_of, alive
from tests.engine.exchanging import closes, join, record, refusal_of, table
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import LocalProtocolError, PeerUnreachableError, RemoteProtocolError
from trio_gossip._model.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberSuspected,
    Reason,
)
from trio_gossip._model.failures import DialFailure, RefusalReason, describe_dial_failure
from trio_gossip._model.members import Member, MemberState, Versions
from trio_gossip.codec.messages import (
    Alive,
    Dead,
    Refusal,
    StreamAck,
    StreamPing,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)
from trio_gossip.engine import CloseExchange, SendFrame
from trio_gossip.engine._core import COMMANDS_MAX

# -- outgoing streams ------------------------------------------------------------------------------


def test_a_join_sends_the_local_table_and_merges_the_seeds_table():
    bench = Bench()
    exchange = join(bench)
    sent = bench.frames_sent(exchange)
    assert [type(frame) for frame in sent] == [SyncOpen, SyncMembers, SyncEnd]
    assert sent[0].joining
    assert [r.name for r in sent[1].records] == ["me"]
    bench.frames(exchange, *table(record("peer"), record("a", 4)))
    assert bench.results[1].result == 2
    assert {member.name for member in bench.engine.members()} == {"me", "peer", "a"}
    joined = [event for event in bench.seen(MemberJoined) if event.member.name == "a"]
    assert joined[0].reason is Reason.SYNCED
    assert closes(bench, exchange) == [CloseExchange(exchange)]


def test_a_large_table_is_sent_in_chunks():
    bench = Bench(sync_chunk_members=100)
    for number in range(250):
        bench.receive("x", alive(f"n{number}"))
    exchange = join(bench)
    sent = bench.frames_sent(exchange)
    assert [len(f.records) for f in sent if isinstance(f, SyncMembers)] == [100, 100, 51]
    assert sent[-1].count == 251


@pytest.mark.long
def test_a_large_table_is_merged_in_slices():
    bench = Bench()
    exchange = join(bench)
    records = [record("peer")] + [record(f"n{number}") for number in range(299)]
    frames = [
        SyncOpen("peer", address_of("peer"), False),
        SyncMembers(records[:150]),
        SyncMembers(records[150:]),
        SyncEnd(300),
    ]
    bench.frames(exchange, *frames)
    known = len(bench.engine.members())
    assert 1 < known < 301, "each turn must merge only one slice"
    assert bench.engine.next_deadline <= bench.now
    bench.wait(0.0)
    assert len(bench.engine.members()) == 301
    assert bench.results[1].result == 300


@pytest.mark.parametrize(
    ("detector", "state", "reasons"),
    [
        ("evidence", MemberState.ALIVE, set()),  # this detector probes the members first
        ("memberlist", MemberState.SUSPECT, {Reason.SYNCED}),
    ],
)
def test_push_pull_applies_remote_states_but_never_declares_a_failure(detector, state, reasons):
    bench = Bench(detector=detector)
    bench.know("suspected", "failed", "left")
    bench.clear()
    bench.frames(
        join(bench),
        *table(
            record("peer"),
            record("suspected", 1, 1),
            record("failed", 1, 2),
            record("left", 1, 3),
            record("unknown1", 1, 1),
            record("unknown2", 1, 2),
            record("unknown3", 1, 3),
        ),
    )
    assert bench.state("suspected") is state
    assert bench.state("failed") is state, "a peer's table must never fail a member"
    assert bench.state("left") is MemberState.LEFT
    assert not bench.seen(MemberFailed)
    assert {event.reason for event in bench.seen(MemberSuspected)} == reasons
    assert len(bench.seen(MemberLeft)) == 1
    assert len(bench.engine.members(all=True)) == 5


def test_a_conflicting_entry_at_the_same_incarnation_is_sent_to_its_member():
    bench = Bench()
    bench.know("a", "b")
    bench.clear()
    moved = attrs.evolve(record("a"), address=Address("elsewhere", 7946))
    bench.frames(join(bench), *table(record("peer"), moved, record("b")))
    [claim] = [claim for claim in bench.messages(Alive, to="a") if claim.name == "a"]
    assert claim.address == moved.address
    assert not [claim for claim in bench.messages(Alive, to="b") if claim.name == "b"]


@pytest.mark.parametrize("failure", list(DialFailure))
def test_a_join_that_cannot_connect_reports_the_reason(failure):
    bench = Bench()
    bench.do("join", address_of("peer"), token=1)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_failed", exchange, failure)
    error = bench.results[1].error
    assert isinstance(error, PeerUnreachableError)
    assert describe_dial_failure(failure) in str(error)
    assert bench.count(f"dial_{failure.value}") == 1


def test_a_seed_that_is_not_admitted_receives_a_refusal():
    bench = Bench(admit=lambda member: member.name != "peer")
    exchange = join(bench)
    bench.frames_sent(exchange)
    bench.frames(exchange, *table(record("peer"), record("a")))
    assert isinstance(bench.results[1].error, RemoteProtocolError)
    assert [type(f) for f in bench.frames_sent(exchange)][-1] is Refusal
    assert closes(bench, exchange) == [CloseExchange(exchange, drain=True)]
    assert [member.name for member in bench.engine.members()] == ["me"]


def test_a_join_times_out_when_the_seed_trickles_frames():
    bench = Bench()
    exchange = join(bench)
    bench.frames(exchange, SyncOpen("peer", address_of("peer"), False))
    for _ in range(15):
        bench.wait(9.0)
        bench.frames(exchange, SyncMembers([]))
    assert "timed out" in str(bench.results[1].error)


def test_an_abandoned_join_closes_its_stream_and_produces_no_result():
    bench = Bench()
    exchange = join(bench)
    bench.do("abandon", 1)
    bench.do("abandon", 1)
    assert closes(bench, exchange) == [CloseExchange(exchange)]
    bench.frames(exchange, *table(record("peer")))
    assert not bench.results


@pytest.mark.long
def test_tokens_of_pending_commands_are_unique_and_bounded_in_number():
    bench = Bench()
    bench.do("join", address_of("a"), token=1)
    with pytest.raises(LocalProtocolError, match="in use"):
        bench.engine.join(address_of("a"), token=1, now=bench.now)
    for token in range(2, COMMANDS_MAX + 1):
        bench.engine.join(address_of("a"), token=token, now=bench.now)
    with pytest.raises(LocalProtocolError, match="too many commands in progress"):
        bench.engine.join(address_of("a"), token=COMMANDS_MAX + 1, now=bench.now)


def test_push_pull_runs_periodically_and_less_often_in_large_clusters():
    bench = Bench(**UNPROBED, rejoin_interval=1e6)
    bench.know("a")
    bench.clear()
    bench.wait(121.0)
    assert len(bench.opened()) in (4, 5)
    for number in range(99):
        bench.receive("x", alive(f"n{number}"))
    bench.wait(60.0)
    bench.clear()
    bench.wait(361.0)
    assert len(bench.opened()) == 4, "the interval must be 90 s at 101 members"


def test_joining_the_local_address_leaves_the_table_unchanged():
    bench = Bench()
    outgoing = join(bench, "me")
    incoming = bench.accept("me")
    bench.frames(incoming, *bench.frames_sent(outgoing))
    bench.frames(outgoing, *bench.frames_sent(incoming))
    assert bench.results[1].result == 1
    assert bench.engine.members() == (Member("me", address_of("me"), MemberState.ALIVE, 10),)


def test_a_join_that_succeeds_during_a_leave_sends_no_own_alive_claim():
    bench = Bench()
    bench.know("a")
    exchange = join(bench)
    bench.frames_sent(exchange)
    bench.do("leave", token=2)
    bench.clear()
    bench.frames(exchange, *table(record("peer"), record("a")))
    assert bench.results[1].result == 2
    assert not [message for message in bench.messages(Alive) if message.name == "me"]


def test_a_joining_member_sends_its_alive_claim_directly_to_members():
    bench = Bench()
    exchange = join(bench)
    bench.frames_sent(exchange)
    bench.clear()
    bench.frames(exchange, *table(record("peer"), record("a"), record("b")))
    recipients = {
        sent.address
        for sent in bench.sent
        if any(m == bench.engine._context.own_claim() for m in sent.messages)
    }
    assert recipients == {address_of("peer"), address_of("a"), address_of("b")}


def test_an_encrypted_response_to_a_plaintext_join_is_recognized():
    bench = Bench()
    bench.do("join", Address("h-seed", 9), token=1)
    [opened] = bench.opened()
    bench.do("exchange_opened", opened.exchange)
    sealed = b"\xe9" + bytes(40)
    bench.do("exchange_received", opened.exchange, sealed)
    assert bench.count("frame_sealed") == 1
    assert bench.count("dial_handshake") == 1
    assert bench.engine.take_sealed_peer() == Address("h-seed", 9)
    assert bench.engine.take_sealed_peer() is None


def test_a_refused_join_reports_the_reason():
    bench = Bench()
    exchange = join(bench)
    bench.frames(exchange, Refusal(RefusalReason.BUSY, "come back later"))
    error = bench.results[1].error
    assert isinstance(error, RemoteProtocolError)
    assert "busy" in str(error)
    assert "come back later" in str(error)


# -- incoming streams ------------------------------------------------------------------------------


def test_a_push_pull_response_contains_the_table_from_before_the_merge():
    bench = Bench()
    bench.know("a")
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer"), record("b")))
    sent = bench.frames_sent(exchange)
    assert [type(frame) for frame in sent] == [SyncOpen, SyncMembers, SyncEnd]
    assert {r.name for r in sent[1].records} == {"me", "a"}
    assert {member.name for member in bench.engine.members()} == {"me", "a", "b", "peer"}
    assert closes(bench, exchange) == [CloseExchange(exchange)]


def test_a_push_pull_response_distinguishes_left_from_failed_members():
    bench = Bench()
    bench.know("left", "failed")
    bench.receive("left", Dead(1, "left", "left"))
    bench.receive("left", Dead(1, "failed", "left"))
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer")))
    states = {each.name: each.state for each in bench.frames_sent(exchange)[1].records}
    assert states == {"me": 0, "failed": 2, "left": 3}


def with_two_chunks():
    """Return a member whose table takes two writes."""
    bench = Bench(sync_chunk_members=32)
    bench.receive("m0", *(alive(f"m{number}") for number in range(32)))
    return bench


def test_a_small_table_takes_one_write():
    bench = Bench()
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer")))
    assert [each.more for each in bench.outputs if isinstance(each, SendFrame)] == [False]
    assert len(bench.frames_sent(exchange)) == 3


def test_a_received_table_is_merged_even_if_the_peer_resets_the_stream():
    bench = with_two_chunks()
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer"), record("b")))
    assert bench.engine.member("b") is None
    bench.do("exchange_failed", exchange, DialFailure.RESET)
    assert bench.engine.member("b") is not None


def test_the_admit_hook_also_applies_to_periodic_push_pull_and_gossip():
    """Unlike memberlist, which calls its merge delegate only for joins."""
    bench = Bench(admit=lambda member: member.name != "intruder")
    bench.know("a")
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer"), record("intruder")))
    bench.frames_sent(exchange)
    bench.receive("a", alive("intruder"))
    assert bench.engine.member("intruder") is None
    assert bench.engine.member("peer") is not None
    assert bench.count("refused_by_hook") == 2


def test_a_peer_with_an_incompatible_protocol_or_user_version_is_refused():
    bench = Bench(versions=Versions(1, 2, 2, 3, 5, 4))
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer", versions=bytes((1, 1, 1, 3, 5, 4)))))
    refusal = refusal_of(bench, exchange)
    assert refusal.reason == RefusalReason.INCOMPATIBLE
    assert "peer speaks protocol 1" in refusal.text
    bench.frames(
        exchange := bench.accept(), *table(record("peer", versions=bytes((1, 2, 2, 0, 3, 1))))
    )
    assert "user protocol 1" in refusal_of(bench, exchange).text
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer", versions=bytes((1, 2, 2, 3, 5, 4)))))
    bench.frames_sent(exchange)
    assert bench.engine.member("peer") is not None


def test_a_peer_that_is_missing_in_its_own_table_is_refused():
    bench = Bench()
    exchange = bench.accept()
    bench.frames(exchange, *table(record("somebody")))
    assert refusal_of(bench, exchange).reason == RefusalReason.MALFORMED


def test_a_table_that_is_too_large_is_refused():
    bench = Bench(members_max=10)
    exchange = bench.accept()
    bench.frames(
        exchange,
        SyncOpen("peer", address_of("peer"), True),
        SyncMembers([record(f"n{number}") for number in range(11)]),
    )
    assert refusal_of(bench, exchange).reason == RefusalReason.TOO_LARGE


def test_push_pulls_over_the_limit_are_refused_and_ended_ones_free_a_slot():
    bench = Bench(sync_concurrent_max=2)
    opening = SyncOpen("peer", address_of("peer"), True)
    first, second, third = bench.accept(), bench.accept(), bench.accept()
    for exchange in (first, second, third):
        bench.frames(exchange, opening)
    assert refusal_of(bench, third).reason == RefusalReason.BUSY
    bench.do("exchange_failed", first, DialFailure.RESET)
    bench.frames(second, Refusal(RefusalReason.LEAVING, ""))
    fourth, fifth, sixth = bench.accept(), bench.accept(), bench.accept()
    for exchange in (fourth, fifth):
        bench.frames(exchange, *table(record("peer")))
        assert isinstance(bench.frames_sent(exchange)[-1], SyncEnd)
    bench.frames(sixth, SyncMembers([]))
    assert refusal_of(bench, sixth).reason == RefusalReason.MALFORMED
    for _ in range(3):
        exchange = bench.accept()
        bench.frames(exchange, opening, opening)
        assert refusal_of(bench, exchange).reason == RefusalReason.MALFORMED
    assert bench.engine._components.push_pull.responders == 0


def test_a_leaving_member_refuses_exchanges():
    bench = Bench()
    bench.know("a")
    bench.do("leave", token=1)
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer"), joining=True))
    assert refusal_of(bench, exchange).reason == RefusalReason.LEAVING


def test_frames_after_the_end_are_counted():
    bench = Bench()
    exchange = bench.accept()
    data = b"".join(
        CODEC.encode_frame(frame) for frame in (SyncMembers([]), SyncMembers([]), SyncMembers([]))
    )
    bench.do("exchange_received", exchange, data)
    assert bench.count("frame_after_end") == 1


def test_a_stream_ping_is_acked_unless_it_names_another_member():
    bench = Bench()
    exchange = bench.accept()
    bench.frames(exchange, StreamPing(5, "me", "peer"))
    assert bench.frames_sent(exchange) == [StreamAck(5)]
    exchange = bench.accept()
    bench.frames(exchange, StreamPing(5, "you", "peer"))
    assert refusal_of(bench, exchange).reason == RefusalReason.WRONG_MEMBER


def test_inputs_for_an_exchange_that_has_ended_are_ignored():
    bench = Bench()
    exchange = bench.accept()
    bench.frames(exchange, StreamPing(5, "me", "peer"))
    bench.clear()
    engine = bench.engine
    for outputs in (
        engine.exchange_opened(exchange, now=bench.now),
        engine.exchange_received(exchange, b"x", now=bench.now),
        engine.exchange_writable(exchange, now=bench.now),
        engine.exchange_delivered(exchange, now=bench.now),
        engine.exchange_failed(exchange, DialFailure.RESET, now=bench.now),
    ):
        assert outputs == []


def test_frames_after_the_end_of_a_table_are_refused():
    """An extra end frame must not rescan the table, and extra members must not go unchecked."""
    bench = with_two_chunks()
    exchange = bench.accept()
    bench.frames(exchange, *table(record("peer")), SyncMembers([record("late")]))
    assert bench.count("frame_unexpected") == 1
    assert bench.engine.member("late") is None
    assert bench.engine._components.push_pull.responders == 0


@pytest.mark.long
def test_a_table_waiting_to_be_merged_keeps_its_push_pull_slot():
    bench = Bench(sync_concurrent_max=1, members_max=1000)
    exchange = bench.accept()
    names = ["peer", *(f"n{number}" for number in range(400))]
    opening = SyncOpen("peer", address_of("peer"), False)
    chunks = [SyncMembers([record(name) for name in names[at : at + 200]]) for at in (0, 200, 400)]
    bench.frames(exchange, opening, *chunks, SyncEnd(401))
    bench.frames_sent(exchange)
    assert len(bench.engine.members()) < 401, "the merge must still be in progress"
    other = bench.accept()
    bench.frames(other, opening)
    assert refusal_of(bench, other).reason == RefusalReason.BUSY
    bench.wait(0.0)
    assert len(bench.engine.members()) == 402
    third = bench.accept()
    bench.frames(third, *table(record("peer")))
    assert isinstance(bench.frames_sent(third)[-1], SyncEnd)


# -- stream pings ----------------------------------------------------------------------------------


def pinging():
    """Start a stream ping; return the bench, the exchange and a list that receives the result."""
    bench = Bench()
    bench.know("a")
    bench.clear()
    acked = []
    member = bench.member("a")
    streams = bench.engine._components.streams
    bench.wait(0.0)
    exchange = streams.ping(member, 0.2, lambda found: found is None and acked.append("a"))
    bench.handle_outputs(bench.engine._context.outbox.drain())
    return bench, exchange, acked


def found(bench, exchange):
    return bench.engine._components.streams.find(exchange)


def connect(bench, exchange):
    bench.do("exchange_connected", exchange)


def test_an_accepted_connection_does_not_extend_the_connect_timeout():
    """An unanswered handshake times out at the original dial deadline."""
    bench, exchange, _ = pinging()
    bench.wait(0.15)
    connect(bench, exchange)
    bench.wait(0.06)
    assert bench.engine._components.streams.find(exchange) is None
    assert bench.count("dial_timed_out") == 1


def test_an_answered_ping_aborts_its_stream():
    bench, exchange, acked = pinging()
    bench.do("exchange_opened", exchange)
    [ping] = bench.frames_sent(exchange)
    bench.frames(exchange, StreamAck(ping.sequence))
    assert acked == ["a"]
    assert closes(bench, exchange) == [CloseExchange(exchange, abort=True)]


@pytest.mark.parametrize("opened", [False, True])
def test_a_ping_without_an_answer_aborts_its_stream(opened):
    bench, exchange, acked = pinging()
    if opened:
        bench.do("exchange_opened", exchange)
    bench.wait(0.5)
    assert acked == []
    assert closes(bench, exchange) == [CloseExchange(exchange, abort=True)]


def test_a_connection_accepted_after_the_timeout_is_ignored():
    bench, exchange, _ = pinging()
    bench.wait(0.3)
    bench.clear()
    connect(bench, exchange)
    assert bench.opened() == []
    assert bench.frames_sent(exchange) == []
