"""The memberlist detector: direct, indirect and stream pings, nacks, health, buddy system."""

from functools import partial

import pytest

from tests.engine import bench as benches
from tests.engine.bench import address_of, alive
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import MemberSuspected
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Dead,
    IndirectPing,
    Nack,
    Ping,
    StreamAck,
    StreamPing,
    Suspect,
)

Bench = partial(benches.Bench, detector="memberlist")


def probing(*names, **changes):
    """Return a bench that has just sent its first probe, with the ping and the time."""
    bench = Bench(**changes)
    bench.know(*names)
    bench.clear()
    _, ping = bench.wait_for(Ping)
    return bench, ping, bench.now


def test_every_member_is_probed_once_in_each_round():
    bench = Bench()
    names = [f"n{number}" for number in range(10)]
    bench.know(*names)
    bench.answer(*names)
    bench.wait(10.0)  # finish the round that started with fewer members
    for _ in range(3):
        bench.clear()
        bench.wait(10.0)
        assert sorted(ping.target for ping in bench.messages(Ping)) == sorted(names)


def test_the_ack_timeout_sends_ping_reqs_and_opens_a_stream():
    bench, ping, _began = probing("a", "b", "c", "d", "e")
    bench.wait(0.49)
    assert not bench.messages(IndirectPing)
    bench.wait(0.02)
    requests = bench.messages(IndirectPing)
    assert len(requests) == 3
    assert all(r.target == ping.target for r in requests)
    numbers = {ping.sequence, *(r.sequence for r in requests)}
    assert len(numbers) == 4, "each path must have its own sequence number"
    assert all(r.budget == 500 for r in requests), "the budget is the rest of the round, in ms"
    intermediaries = {
        sent.address for sent in bench.sent if isinstance(sent.messages[0], IndirectPing)
    }
    assert len(intermediaries) == 3
    assert address_of(ping.target) not in intermediaries
    [opened] = bench.opened()
    assert (opened.address, opened.peer_name) == (address_of(ping.target), ping.target)


def test_intermediaries_are_deduplicated_by_address():
    bench = Bench(indirect_probes=5)
    bench.know("a")
    bench.receive("x", alive("x"), alive("y", address=address_of("x")))
    bench.receive("a", alive("alias", address=address_of("a")))
    bench.receive("a", alive("twin", address=address_of("me")))
    bench.clear()
    while True:
        _, ping = bench.wait_for(Ping)
        if ping.target == "a":
            break
        bench.receive(address_of(ping.target), Ack(ping.sequence))
    bench.clear()
    bench.wait(0.51)
    targets = [sent.address for sent in bench.sent if isinstance(sent.messages[0], IndirectPing)]
    assert targets == [address_of("x")]


def test_peer_selection_skips_aliases_of_already_chosen_members():
    bench = Bench()
    bench.know("a", "b")
    bench.receive("x", alive("x"), alive("y", address=address_of("x")))
    others = bench.engine._context.peers(3, after=["x", "a"])
    assert [entry.member.name for entry in others] == ["b"]
    all_peers = bench.engine._context.peers(3, after=["x", "a", "b"])
    assert {entry.member.address for entry in all_peers} == {address_of(n) for n in "xab"}


def test_a_relayed_ack_ends_the_probe():
    bench, ping, _ = probing("a", "b", "c")
    bench.wait(0.6)
    intermediary = next(s for s in bench.sent if isinstance(s.messages[0], IndirectPing))
    bench.receive(intermediary.address, Ack(intermediary.messages[0].sequence))
    assert bench.count("probe_acked_indirectly") == 1
    bench.wait(0.5)
    assert bench.state(ping.target) is MemberState.ALIVE


def test_a_stream_ack_ends_the_probe():
    bench, ping, _ = probing("a", "b")
    bench.wait(0.6)
    [opened] = bench.opened()
    bench.do("exchange_opened", opened.exchange)
    [stream_ping] = bench.frames_sent(opened.exchange)
    assert isinstance(stream_ping, StreamPing)
    assert stream_ping.target == ping.target
    bench.frames(opened.exchange, StreamAck(stream_ping.sequence))
    assert bench.count("probe_acked_by_stream") == 1
    bench.wait(0.5)
    assert bench.state(ping.target) is MemberState.ALIVE


def test_a_stream_ack_with_the_wrong_sequence_number_is_ignored():
    bench, ping, _ = probing("a", "b")
    bench.wait(0.6)
    [opened] = bench.opened()
    bench.do("exchange_opened", opened.exchange)
    [stream_ping] = bench.frames_sent(opened.exchange)
    bench.frames(opened.exchange, StreamAck(stream_ping.sequence ^ 1))
    assert bench.count("frame_unexpected") == 1
    bench.wait(0.5)
    assert bench.state(ping.target) is MemberState.SUSPECT


@pytest.mark.parametrize("changes", [{"stream_pings": False}, {"stream_ping_filter": bool}])
def test_stream_pings_can_be_switched_off_for_all_or_for_a_member(changes):
    if "stream_ping_filter" in changes:
        changes = {"stream_ping_filter": lambda member: member.name not in ("a", "b")}
    bench, _, _ = probing("a", "b", **changes)
    bench.wait(1.1)
    assert not bench.opened()
    [event] = bench.seen(MemberSuspected)
    assert event.tried == ("direct", "relayed")


def test_nacks_from_all_intermediaries_prevent_a_health_penalty():
    bench, ping, _ = probing("a", "b", "c", "d")
    bench.wait(0.6)
    for sent in list(bench.sent):
        if isinstance(sent.messages[0], IndirectPing):
            bench.receive(sent.address, Nack(sent.messages[0].sequence))
    bench.wait(0.45)
    assert bench.state(ping.target) is MemberState.SUSPECT
    assert bench.engine.health_score == 0


def test_each_missed_nack_costs_health_and_duplicate_nacks_count_once():
    """A nack flood from one peer must not hide our own bad health."""
    bench, ping, _ = probing("a", "b", "c", "d")
    bench.wait(0.6)
    intermediaries = [s for s in bench.sent if isinstance(s.messages[0], IndirectPing)]
    for _ in range(5):
        bench.receive(intermediaries[0].address, Nack(intermediaries[0].messages[0].sequence))
    bench.receive(Address("h-stranger", 1), Nack(ping.sequence))
    bench.receive(intermediaries[1].address, Nack(ping.sequence ^ 1))
    assert bench.count("nack_unexpected") == 6
    bench.wait(0.45)
    assert bench.engine.health_score == 2


def test_each_refutation_raises_the_health_score_by_one():
    bench = Bench()
    bench.know("a")
    bench.receive("a", Suspect(10, "me", "a"), Dead(11, "me", "a"))
    assert bench.engine.health_score == 2


def test_bad_health_stretches_the_round_but_not_the_timeout():
    bench, _, _ = probing("a", "b", "c")
    bench.wait(1.01)
    assert bench.engine.health_score == 2, "each of two missing nacks must add one"
    bench.clear()
    bench.wait(0.48)  # the first round used its whole interval, so the next started immediately
    assert not bench.messages(IndirectPing)
    bench.wait(0.02)
    [request] = bench.messages(IndirectPing)
    assert request.budget == 2500, "the budget is three intervals minus the timeout"
    bench.wait(2.4)
    assert bench.count("probe_failed") == 1
    bench.wait(0.2)
    assert bench.count("probe_failed") == 2
    assert bench.count("probe_degraded") >= 1


def test_one_missed_tick_is_caught_up_immediately():
    bench, first, _ = probing("a")
    bench.wait(1.01)
    second = bench.messages(Ping)[-1]
    assert second.sequence != first.sequence
    bench.clear()
    bench.wait(1.9)  # this round lasts two intervals, and so spans two ticks
    assert not bench.messages(Ping)
    bench.wait(0.15)
    assert len(bench.messages(Ping)) == 1


def test_a_ping_to_a_suspect_carries_the_accusation():
    bench, _ping, _ = probing("a")
    bench.clear()
    bench.wait(1.01)
    sent = next(sent for sent in bench.sent if isinstance(sent.messages[0], Ping))
    assert [type(message) for message in sent.messages] == [Ping, Suspect]
    assert sent.messages[1].name == "a"


def test_a_probe_started_before_a_refutation_accuses_the_old_incarnation():
    bench, _ping, _ = probing("a")
    bench.wait(0.9)
    bench.receive("a", alive("a", 5))
    bench.wait(0.2)
    assert bench.state("a") is MemberState.ALIVE


def test_failed_and_left_members_are_not_probed():
    bench = Bench()
    bench.know("a", "b", "c")
    bench.receive("c", Dead(1, "a", "c"), Dead(1, "b", "b"))
    bench.answer("c")
    bench.clear()
    bench.engine._components.rejoin.stop()
    bench.wait(8.0)
    assert {ping.target for ping in bench.messages(Ping)} == {"c"}


def test_a_ping_for_us_is_answered_to_its_source():
    bench = Bench()
    stranger = Address("h-stranger", 5)
    bench.clear()
    bench.receive(stranger, Ping(7, "me", "x"))
    [sent] = bench.sent
    assert (sent.address, sent.messages) == (stranger, [Ack(7)])


def test_no_updates_are_piggybacked_to_an_unknown_address():
    bench = Bench()
    bench.know("a")
    bench.clear()
    bench.receive(Address("h-stranger", 5), Ping(7, "me", "x"))
    assert [type(m) for m in bench.sent[0].messages] == [Ack]
    bench.receive("a", Ping(8, "me", "a"))
    assert Alive in [type(m) for m in bench.sent[1].messages]


def test_the_reply_address_is_used_only_if_it_belongs_to_a_member():
    bench = Bench()
    bench.know("a")
    bench.clear()
    stranger = Address("h-stranger", 5)
    bench.receive(stranger, Ping(7, "me", "a", reply_to=address_of("a")))
    bench.receive(stranger, Ping(8, "me", "a", reply_to=Address("h-victim", 9)))
    assert [sent.address for sent in bench.sent] == [address_of("a"), stranger]


def test_a_ping_for_another_name_is_not_answered():
    bench = Bench()
    bench.clear()
    bench.receive("a", Ping(7, "you", "a"))
    assert not bench.sent
    assert bench.count("ping_for_another") == 1


def test_an_unexpected_ack_is_counted():
    bench, ping, _ = probing("a")
    bench.receive("a", Ack(ping.sequence ^ 1))
    assert bench.count("ack_unexpected") == 1
    bench.receive("a", Ack(ping.sequence))
    bench.receive("a", Ack(ping.sequence))
    assert bench.count("ack_unexpected") == 2, "a replayed ack must count as unexpected"


@pytest.mark.parametrize(("interval", "timeout", "late"), [(700.0, 0.5, 0.0), (1.0, 0.95, 0.08)])
def test_the_ping_req_budget_stays_within_the_wire_range(interval, timeout, late):
    """A 700 s round, or a wake-up 80 ms late, must not produce packets that peers drop."""
    bench = Bench(probe_interval=interval, probe_timeout=timeout)
    bench.know("a", "b")
    _, ping = bench.wait_for(Ping, limit=1000.0)
    bench.wait(timeout - 0.001)
    bench.now += late + 0.001
    bench.do("handle_timeout")
    [request] = bench.messages(IndirectPing)
    assert 0 <= request.budget <= 600_000
    assert request.target == ping.target


@pytest.mark.parametrize(("size", "seconds"), [(10, 4.0), (1000, 12.0)])
def test_a_suspect_has_more_time_in_a_larger_cluster(size, seconds):
    """Updates spread more slowly there: the timeout is four probe intervals times log(members)."""
    bench = Bench(probe_interval=1.0, push_pull_interval=1e6)
    names = [f"n{number}" for number in range(size - 1)]
    for start in range(0, size, 20):
        bench.know(*names[start : start + 20])
    bench.answer(*names[1:])
    for accuser in names[1:5]:
        bench.receive(accuser, Suspect(1, "n0", accuser))
    bench.wait(seconds - 0.5)
    assert bench.state("n0") is MemberState.SUSPECT
    bench.wait(1.0)
    assert bench.state("n0") is MemberState.FAILED


def test_the_minimum_timeout_applies_when_no_member_can_confirm():
    bench = Bench(probe_interval=1.0, push_pull_interval=1e6)
    bench.know("a", "b")
    bench.answer("b")
    bench.receive("b", Suspect(1, "a", "b"))
    bench.wait(3.5)
    assert bench.state("a") is MemberState.SUSPECT
    bench.wait(1.0)
    assert bench.state("a") is MemberState.FAILED


def test_a_late_ack_does_not_lower_the_loss_rate():
    bench, ping, _ = probing("a", "b")
    bench.wait(0.6)
    lost = bench.engine._context.losses.share
    bench.receive(ping.target, Ack(ping.sequence))
    assert bench.engine._context.losses.share == lost > 0.0
    assert bench.count("probe_acked") == 1
