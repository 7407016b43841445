"""Other comparisons wait for a member's first transfer, but only while it makes progress."""

import pytest

from tests.services.hosts import Hosts
from trio_gossip.services._state.plane import COMPARED_MAX, FILLING_SILENCE_SECONDS
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.service import State
from trio_gossip.services._state.store import ignore


def plane_among(peers):
    world = Hosts()
    for name in ("me", *peers):
        world.attach(name, State(lambda: 1_700_000_000_000))
    return world, world.services["me"].planes[Scope.SHARED]


def test_a_limited_number_of_comparisons_is_postponed_until_the_fetch_ends():
    world, plane = plane_among("abcdef")
    plane.fetch("a", ignore)
    results = []
    for peer in "bcdef":
        plane.reconcile(peer, results.append)
    assert [request.target for request in world.letters] == ["a"]
    assert world.hosts["me"].counters["state_exchange_busy"] == 1
    world.settle()
    assert len(results) == COMPARED_MAX


def test_a_fetch_holds_nothing_back_while_its_source_is_silent():
    world, plane = plane_among("ab")
    plane.fetch("a", ignore)
    world.now += FILLING_SILENCE_SECONDS
    plane.note_progress("b")
    assert not plane.is_filling
    plane.note_progress("a")
    assert plane.is_filling


@pytest.mark.long
def test_a_handover_or_a_repair_holds_nothing_back():
    _, plane = plane_among("ab")
    plane.hand_over("a", ignore)
    plane.reconcile("b", ignore)
    assert not plane.is_filling


def test_a_repair_does_not_take_the_place_of_a_broken_fetch():
    world, plane = plane_among("ab")
    world.dead.add("a")
    plane.fetch("a", ignore)
    world.settle()
    plane.reconcile("b", ignore)
    assert not plane.is_comparing("b")
