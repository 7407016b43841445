"""How a comparison begins, and what it sends to a peer that changes."""

import attrs
import pytest

from tests.services.state.replicas import LATER, NOW, compare, made, shown
from tests.services.state.scripted import ScriptedMember, record
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip.services._state import reconcile
from trio_gossip.services._state.reconcile import Comparison, answer_dump, answer_untrusted
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus, encode_status
from trio_gossip.services._state.store import ignore
from trio_gossip.services._state.wire import (
    DumpRequest,
    Sheet,
    WallTime,
    encode_sheet,
    is_sheet,
    parse_sheet_untrusted,
    parse_update_untrusted,
    scope_untrusted,
    split_lineage_untrusted,
)

DIFFERENT = PeerStatus(phase=CatchUpPhase.SETTLED, digest=7)


def with_keys(names):
    keys = made("a")
    for name in names:
        keys.set(name, b"v", now_ms=NOW)
    return keys


def exchange(comparison, responder):
    response, _ = answer_untrusted(responder, comparison.request, now_ms=NOW)
    comparison.handle_response(response, now_ms=NOW)


def requests(member):
    return [split_lineage_untrusted(request.payload)[1] for request in member.world.letters]


def begins_with_dump(member):
    """Return whether the member's next comparison of shared keys asks for all records."""
    member.plane.reconcile("b", ignore)
    return not is_sheet(requests(member)[-1])


def join(member, peer, status):
    member.state.met_untrusted(peer, "join", encode_status(status))


# -- the messages ----------------------------------------------------------------------------------


def test_a_comparison_ends_as_incomplete_if_the_peer_replaces_a_requested_record():
    peer = with_keys("k")
    comparison = Comparison(made("b"), is_new=False)
    exchange(comparison, peer)
    peer.set("k", b"new", now_ms=NOW)
    exchange(comparison, peer)
    assert comparison.request is None
    assert not comparison.is_whole


def test_a_comparison_that_only_has_to_send_is_complete():
    comparison = Comparison(with_keys("k"), is_new=False)
    peer = made("b")
    for _ in range(2):
        exchange(comparison, peer)
    assert comparison.is_whole


def with_a_value_and_an_old_tombstone():
    keys = made("a", deletions=10)
    keys.set("value", b"v", now_ms=NOW)
    keys.delete("deleted", now_ms=NOW)
    return keys


def test_an_old_tombstone_is_sent_to_a_peer_that_lacks_it():
    comparison = Comparison(with_a_value_and_an_old_tombstone(), is_new=False)
    response, _ = answer_untrusted(made("b"), comparison.request, now_ms=LATER)
    comparison.handle_response(response, now_ms=LATER)
    sent = parse_sheet_untrusted(comparison.request).records
    assert {each.key for each in sent} == {"value", "deleted"}


def test_an_old_tombstone_is_listed_for_a_peer_that_lacks_it():
    keys = with_a_value_and_an_old_tombstone()
    request = encode_sheet(Sheet(Scope.SHARED, sums=(0,)))
    response, _ = answer_untrusted(keys, request, now_ms=LATER)
    listed = parse_sheet_untrusted(response).terms
    assert {keys.terms[term].key for term in listed} == {"value", "deleted"}


def test_a_member_with_too_few_buckets_for_the_peers_records_still_gets_them_all(monkeypatch):
    monkeypatch.setattr(reconcile, "BUCKETS_MIN", 1)
    monkeypatch.setattr(reconcile, "TERMS_MAX", 4)
    keys, peer = made("b"), with_keys("klmno")
    compare(keys, peer)
    assert shown(keys) == shown(peer)


@pytest.mark.parametrize(("chunk_bytes", "names"), [(1, ["l"]), (10_000, ["l", "m", "k"])])
def test_a_chunk_has_as_many_records_as_fit_but_at_least_one_in_arrival_order(chunk_bytes, names):
    chunk = answer_dump(with_keys("klmk"), DumpRequest(Scope.SHARED), chunk_bytes)
    assert [each.key for each in chunk.records] == names


def test_a_failed_request_ends_a_handover():
    member = ScriptedMember("b")
    results = []
    member.plane.hand_over("b", results.append)
    member.respond("b", PeerUnreachableError("timed out"))
    assert results == [False]


def test_a_dropped_tombstone_is_left_to_a_comparison():
    member = ScriptedMember("b", deletions=0)
    member.write("key", None)
    before = member.plane.digest
    member.wall_ms *= 2
    member.state.handle_timeout()
    assert member.plane.digest != before
    assert member.plane.explain((member.plane.digest - before) % 2**64) == []


def test_the_peers_own_tombstones_do_not_make_the_values_that_follow_them_suspect():
    member = ScriptedMember("b", deletions=1)
    member.write("key")
    month_ms = 30 * 86_400_000
    tombstones = tuple(record(f"gone {ms}", None, ms=ms - month_ms) for ms in (1, 2))
    value = record("old", ms=-month_ms)
    terms = tuple(map(member.state.shared.term, (*tombstones, value)))
    member.plane.reconcile("b", ignore)
    for fields in ({"terms": terms}, {"records": tombstones}, {"records": (value,)}):
        member.respond("b", encode_sheet(Sheet(Scope.SHARED, **fields)))
    assert not member.plane.is_busy
    assert member.state.shared.horizon > value.stamp
    assert member.counters["state_returned"] == 0


# -- the first comparison --------------------------------------------------------------------------


def test_an_empty_file_and_per_member_keys_do_not_cost_a_new_member_its_dump():
    member = ScriptedMember("b")
    member.state.restore([])
    member.write("key", scope=Scope.STATE)
    assert begins_with_dump(member)


def test_a_member_that_has_written_alone_shows_its_values_before_they_can_be_replaced():
    member = ScriptedMember()
    member.write("key")
    member.meet("b")
    assert not begins_with_dump(member)


def test_gossip_does_not_cost_a_member_that_is_behind_its_dump():
    member = ScriptedMember()
    member.meet("b")
    member.hear(record("key"))
    assert begins_with_dump(member)


def test_a_seed_that_is_just_as_empty_does_not_cost_a_member_that_is_behind_its_dump():
    member = ScriptedMember("b")
    member.meet("seed")
    join(member, "seed", PeerStatus(frozenset(Scope), CatchUpPhase.BEHIND, age=600.0))
    assert begins_with_dump(member)


@pytest.mark.parametrize(
    ("empty", "scopes"), [([], [Scope.STATE, Scope.SHARED]), ([Scope.STATE], [Scope.SHARED])]
)
def test_a_join_compares_each_scope_that_is_not_empty_on_both_sides(empty, scopes):
    member = ScriptedMember("b")
    join(member, "b", attrs.evolve(DIFFERENT, empty=frozenset(empty)))
    assert list(map(scope_untrusted, requests(member))) == scopes


def test_a_join_that_starts_a_transfer_does_not_count_a_refused_comparison():
    member = ScriptedMember()
    member.meet("b")
    join(member, "b", DIFFERENT)
    assert member.asked == ["b", "b"]
    assert member.counters["state_exchange_busy"] == 0


def test_each_seed_is_sent_the_time_but_not_the_member_itself_or_a_later_peer():
    member = ScriptedMember("b", "c", "d")
    member.state.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    for peer in "abc":
        join(member, peer, DIFFERENT)
    member.state.catch_up.on_readiness_changed(is_joining=False, is_leaving=False)
    join(member, "d", DIFFERENT)
    sent = [(peer, parse_update_untrusted(payload)) for peer, payload in member.sent]
    assert sent == [(peer, WallTime(member.wall_ms)) for peer in "bc"]


def test_a_lone_member_queues_its_per_member_keys_for_its_first_peers():
    member = ScriptedMember()
    member.write("key", scope=Scope.STATE)
    assert len(member.broadcasts) == 1
