"""Records too large for a packet are announced by gossip, and fetched by stream."""

import math

import pytest

from tests.clocks import START
from tests.services.state.world import StateWorld
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip.engine._fetching import (
    FETCH_SECONDS,
    GIVE_UP_SECONDS,
    WANTED_EACH_MAX,
    WANTED_MAX,
)
from trio_gossip.services._state import rate_limit as state_allowance
from trio_gossip.services._state.records import Record, Scope
from trio_gossip.services._state.spreading import FETCHES_EACH_MAX, FETCHES_MAX
from trio_gossip.services._state.wire import Announced, encode_announced, encode_update

LONG = b"x" * 60_000


def announce(world, source, *, of="a", key="k", version):
    """Announce to member b that ``source`` has a record."""
    gen = world.replica(of).gen
    announcement = Announced(Scope.STATE, of, gen, version, key)
    world.services["b"].news_untrusted(encode_announced(announcement), source)


def written(names="ab", *, announced_to="b"):
    """Return a world in which member a has written a large record and announced it."""
    world = StateWorld(names)
    world.write("a", "k", LONG)
    world.gossip("a", *announced_to)
    return world


def test_a_large_record_is_announced_fetched_and_then_reannounced(scope):
    world = StateWorld("abc")
    world.write("a", "k", LONG, scope)
    assert [len(payload) < 100 for payload in world.hosts["a"].broadcasts.values()] == [True]
    world.gossip("a", "b")
    assert not world.hosts["b"].broadcasts, "b must not announce a record before it has it"
    assert world.settle() == 1
    world.gossip("b", "c", "a")
    assert world.letters[0].target == "b"
    assert world.settle() == 1
    assert [world.get(name, "k", scope=scope) for name in "abc"] == [LONG] * 3
    assert world.plane("a", scope).digest == world.plane("c", scope).digest
    assert not len(world.services["b"]._spreader._fetches)
    assert world.hosts["b"].deadline == math.inf


def test_a_newer_short_value_replaces_the_announcement():
    world = StateWorld()
    world.write("a", "k", LONG)
    world.write("a", "k", b"short")
    world.gossip("a", "b")
    assert world.settle() == 0
    assert world.get("b", "k") == b"short"


def test_known_outdated_own_and_non_member_records_are_not_fetched():
    world = written()
    world.settle()
    for owner, version in (("a", 1), ("b", 5)):
        announce(world, "a", of=owner, version=version)
    old = Announced(Scope.STATE, "a", world.replica("a").gen - 1, 1, "k")
    world.services["b"].news_untrusted(encode_announced(old), "a")
    stranger = Announced(Scope.STATE, "z", 5, 1, "k")
    world.services["b"].news_untrusted(encode_announced(stranger), "a")
    assert world.settle() == 0
    assert world.hosts["b"].counters["state_old"] == 4


def test_a_fetch_tries_the_next_source_after_a_timeout():
    world = written("abcd")
    announce(world, "c", version=1)
    announce(world, "c", version=1)
    announce(world, "d", version=1)
    assert [request.target for request in world.letters] == ["a"]
    for _ in range(2):
        world.now = world.hosts["b"].deadline
        world.services["b"].handle_timeout()
    assert world.now == START + 2 * FETCH_SECONDS
    assert sorted(request.target for request in world.letters) == ["a", "c", "d"]
    world.settle()
    assert world.get("b", "k") == LONG
    assert world.hosts["b"].counters["state_fetched"] == 1
    assert world.hosts["b"].counters["state_fetch_failed"] == 2, "c and d lack the record"


def test_a_new_source_is_tried_immediately_if_the_fetch_is_overdue():
    world = written("abc")
    world.now += 3 * FETCH_SECONDS
    announce(world, "c", version=1)
    assert world.hosts["b"].deadline == world.now
    world.services["b"].handle_timeout()
    assert [request.target for request in world.letters] == ["a", "c"]


@pytest.mark.parametrize("wrong", ["nonsense", "announcement", "another", "other scope", "error"])
def test_a_source_that_sends_a_wrong_response_is_not_retried(wrong):
    world = written("abc")
    announce(world, "c", version=1)
    gen = world.replica("a").gen
    other = Record("a", gen, 2, "k", 5, b"v")
    responses = {
        "nonsense": b"\xff",
        "announcement": encode_announced(Announced(Scope.STATE, "a", gen, 1, "k")),
        "another": encode_update(Scope.STATE, other),
        "other scope": encode_update(Scope.SHARED, Record("a", gen, 1, "k", 5, b"v")),
        "error": PeerUnreachableError("timed out"),
    }
    world.letters.popleft().answered(responses[wrong])
    assert world.hosts["b"].counters["state_fetch_failed"] == 1
    assert [request.target for request in world.letters] == ["c"], "c must be tried at once"
    world.letters.popleft().answered(responses[wrong])
    assert world.hosts["b"].counters["state_fetch_lost"] == 1
    assert world.get("b", "k") is None
    assert not len(world.services["b"]._spreader._fetches)
    announce(world, "a", version=1)
    world.settle()
    assert world.get("b", "k") == LONG, "a new announcement must restart the fetch"


def test_a_record_is_not_fetched_from_a_departed_member():
    world = StateWorld("abc")
    world.write("a", "k", LONG)
    del world.services["c"]
    announce(world, "c", version=1)
    assert world.hosts["b"].counters["state_fetch_lost"] == 1
    assert not world.letters


def test_a_fetch_of_a_replaced_record_fails_and_the_newer_record_is_fetched():
    world = written()
    world.write("a", "k", LONG + b"2")
    world.gossip("a", "b")
    world.settle()
    assert world.get("b", "k") == LONG + b"2"
    assert world.hosts["b"].counters["state_fetch_failed"] == 1
    assert world.hosts["b"].counters["state_fetched"] == 1
    assert world.hosts["a"].counters["state_given"] == 1


def test_an_older_announcement_does_not_start_a_second_fetch():
    world = StateWorld("abc")
    for version in (3, 2):
        announce(world, "a", version=version)
    assert len(world.letters) == len(world.services["b"]._spreader._fetches) == 1


def test_a_fetch_is_not_retried_once_the_record_arrives_by_gossip():
    world = written("abc")
    announce(world, "c", version=1)
    world.services["b"].news_untrusted(
        encode_update(Scope.STATE, world.replica("a").items()[0]), "a"
    )
    world.now += FETCH_SECONDS
    world.services["b"].handle_timeout()
    assert [request.target for request in world.letters] == ["a"]
    assert not len(world.services["b"]._spreader._fetches)
    world.settle()
    assert world.hosts["b"].counters["state_fetched"] == 1, "the fetch in flight must complete"


def test_a_fetch_times_out_but_a_late_response_is_still_stored():
    world = written()
    world.now += GIVE_UP_SECONDS
    assert world.hosts["b"].deadline == world.now
    world.services["b"].handle_timeout()
    assert world.hosts["b"].counters["state_fetch_lost"] == 1
    assert world.hosts["b"].deadline == math.inf
    world.settle()
    assert world.get("b", "k") == LONG


def test_a_fetch_of_a_record_that_the_source_lacks_is_refused():
    world = StateWorld()
    for version in (1, 2):
        announce(world, "a", key=f"k{version}", version=version)
    world.settle()
    assert world.hosts["b"].counters["state_fetch_lost"] == 2
    assert world.hosts["a"].counters["state_given"] == 0


# -- bounds ----------------------------------------------------------------------------------------


def test_in_flight_fetches_are_limited_per_source_and_in_total():
    names = "abcdefgh"
    world = StateWorld(names)
    for source in names[2:]:
        for number in range(FETCHES_EACH_MAX + 1):
            key = f"{source}{number}"
            announce(world, source, of="a", key=key, version=1 + 10 * ord(source) + number)
    targets = [request.target for request in world.letters]
    assert len(targets) == FETCHES_MAX
    assert {targets.count(source) for source in targets} == {FETCHES_EACH_MAX}
    count = world.settle()
    assert count == 6 * (FETCHES_EACH_MAX + 1), "the queued fetches must also run"
    assert not world.services["b"]._spreader._in_flight


@pytest.mark.long
def test_pending_fetches_are_limited_per_source_and_in_total():
    names = "abcdefgh"
    world = StateWorld(names)
    for source in names[2:]:
        for number in range(WANTED_EACH_MAX + 1):
            version = 1 + 100 * (ord(source) - 90) + number
            announce(world, source, key=f"{source}{number}", version=version)
        assert len(world.services["b"]._spreader._fetches) <= WANTED_MAX
    assert world.hosts["b"].counters["state_not_fetched"] == 6 * 65 - WANTED_MAX
    announce(world, "c", key="d0", version=1 + 100 * (ord("d") - 90))
    assert world.hosts["b"].counters["state_not_fetched"] == 6 * 65 - WANTED_MAX


def test_fetch_requests_are_rate_limited(monkeypatch):
    monkeypatch.setattr(state_allowance, "WORK_BURST", 10.0)
    world = written()
    for _ in range(9):
        world.services["a"].answer_untrusted(world.letters[0].payload, "b")
    world.deliver()
    assert world.hosts["a"].counters["state_asked_too_often"] == 1
    assert world.hosts["b"].counters["state_fetch_lost"] == 1


def test_the_tombstone_deadline_is_kept_across_a_fetch():
    world = written()
    world.write("b", "own", b"v")
    world.write("b", "own", None)
    assert world.hosts["b"].deadline == world.now + GIVE_UP_SECONDS
    world.settle()
    assert world.hosts["b"].deadline == world.now + 3600.0
    world.now += 10.0
    world.services["b"].handle_timeout()
    assert world.hosts["b"].deadline == world.now + 3590.0


def test_a_timer_that_fires_slightly_early_still_advances_the_deadline():
    world = written("abc")
    announce(world, "c", version=1)
    world.write("b", "own", b"v")
    world.write("b", "own", None)
    for seconds in (FETCH_SECONDS, GIVE_UP_SECONDS, 3600.0):
        world.now = START + seconds - 1e-9
        assert world.hosts["b"].deadline == pytest.approx(START + seconds, abs=0.002)
        world.services["b"].handle_timeout()
        assert world.hosts["b"].deadline > START + seconds
