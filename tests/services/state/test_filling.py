"""Other comparisons wait for a member's first transfer, but only while it makes progress."""

import pytest

from tests.services.hosts import Hosts
from tests.services.state.replicas import NOW, made
from trio_gossip.services._state import reconcile
from trio_gossip.services._state.plane import COMPARED_MAX, FILLING_SILENCE_SECONDS, ignore_result
from trio_gossip.services._state.reconcile import Comparison, answer_untrusted
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.service import State
from trio_gossip.services._state.wire import parse_sheet_untrusted


def plane_among(peers):
    world = Hosts()
    for name in ("me", *peers):
        world.attach(name, State(lambda: 1_700_000_000_000))
    return world, world.services["me"].planes[Scope.SHARED]


def test_a_limited_number_of_comparisons_is_postponed_until_the_fetch_ends():
    world, plane = plane_among("abcdef")
    plane.fetch("a", ignore_result)
    results = []
    for peer in "bcdef":
        plane.reconcile(peer, results.append)
    assert [request.target for request in world.letters] == ["a"]
    assert world.hosts["me"].counters["state_exchange_busy"] == 1
    world.settle()
    assert len(results) == COMPARED_MAX


def test_a_fetch_holds_nothing_back_while_its_source_is_silent():
    world, plane = plane_among("ab")
    plane.fetch("a", ignore_result)
    world.now += FILLING_SILENCE_SECONDS
    plane.note_progress("b")
    assert not plane.is_filling
    plane.note_progress("a")
    assert plane.is_filling


def test_a_handover_or_a_repair_holds_nothing_back():
    _, plane = plane_among("ab")
    plane.hand_over("a", ignore_result)
    plane.reconcile("b", ignore_result)
    assert not plane.is_filling


def test_a_repair_does_not_take_the_place_of_a_broken_fetch():
    world, plane = plane_among("ab")
    world.dead.add("a")
    plane.fetch("a", ignore_result)
    world.settle()
    plane.reconcile("b", ignore_result)
    assert not plane.is_comparing("b")


def outdated_and_current(count):
    """Return two replicas. The second has replaced ``count`` values, and lacks one key."""
    outdated = made("a")
    current = made("b")
    outdated.set("only here", b"v", now_ms=NOW)
    for number in range(count):
        outdated.set(f"k{number}", bytes(5000), now_ms=NOW)
        current.set(f"k{number}", b"new", now_ms=NOW + 1)
    return outdated, current


def keys_sent(comparison, peer):
    """Run a comparison, and yield the keys in each request, after its response."""
    while (request := comparison.request) is not None:
        response, _ = answer_untrusted(peer, request, now_ms=NOW)
        comparison.handle_response(response, now_ms=NOW)
        yield {record.key for record in parse_sheet_untrusted(request).records}


@pytest.mark.parametrize(
    ("count", "sent"),
    [
        pytest.param(1, {"only here", "k0"}, id="few, which the peer may warn of"),
        pytest.param(10, {"only here"}, id="one batch"),
        pytest.param(100, {"only here"}, id="several batches"),
    ],
)
def test_a_fetch_sends_what_the_peer_lacks_but_few_outdated_values(monkeypatch, count, sent):
    monkeypatch.setattr(reconcile, "TERMS_MAX", 60)
    outdated, current = outdated_and_current(count)
    comparison = Comparison(outdated, is_new=False, pulls_first=True)
    assert set().union(*keys_sent(comparison, current)) == sent
    assert outdated.digest == current.digest


def test_a_deferred_value_is_not_sent_after_its_tombstone_has_been_dropped():
    outdated, current = outdated_and_current(10)
    requests = keys_sent(Comparison(outdated, is_new=False, pulls_first=True), current)
    next(requests)
    outdated.delete("only here", now_ms=NOW)
    outdated.drop(("", "only here"))
    assert not any(requests)
