"""A routine removal: its wait for older calls, and its refusal if a member fails."""

import attrs
import pytest

from tests.services.keys.world import LIST, NEW, OLD, REMOVE, USE, KeyWorld, id_of
from trio_gossip import KeyChangeError, MemberState
from trio_gossip.services._keys.removal import SETTLE_SECONDS
from trio_gossip.services._keys.service import KeyCommand, Keys


def switched(names="abc"):
    """Return members that have just begun to encrypt with the new key."""
    world = KeyWorld(names, OLD, NEW)
    world.run(names[-1], USE, NEW)
    return world


def run_deadline(world, name="a"):
    world.now = world.hosts[name].deadline
    world.services[name].handle_timeout()
    world.settle()


def end(world, name, state):
    """Make ``a`` find a member in a state that is not active."""
    host = world.hosts["a"]
    find = host.find
    ended = attrs.evolve(find(name), state=state)
    host.find = lambda wanted: ended if wanted == name else find(wanted)
    del world.services[name]


@pytest.mark.parametrize(("leaked", "has_grace"), [(None, False), (True, False), (False, True)])
def test_every_member_gives_a_grace_period_only_on_request(leaked, has_grace):
    world = KeyWorld("abc", NEW, OLD)
    world.run("a", REMOVE, OLD, leaked=leaked)
    assert world.rings_are(NEW)
    assert all(ring.leaked == ([] if has_grace else [id_of(OLD)]) for ring in world.rings.values())


def test_a_routine_removal_waits_after_a_switch_that_another_member_made():
    world = switched()
    switched_at = world.now
    token = world.start_operation("a", REMOVE, OLD)
    assert not world.letters
    world.run("b", LIST)  # another request must not cancel the deadline
    run_deadline(world)
    assert world.now == switched_at + SETTLE_SECONDS
    assert not world.report(token).failed
    assert world.rings_are(NEW)


@pytest.mark.parametrize(("names", "leaked"), [("abc", True), ("abc", False), ("a", None)])
def test_no_other_removal_waits(names, leaked):
    world = switched(names)
    world.run("a", REMOVE, OLD, leaked=leaked)
    assert world.rings_are(NEW)


def test_a_waiting_removal_and_the_retry_of_a_save_keep_their_deadlines():
    world = KeyWorld("ab", OLD, NEW)
    ring = world.rings["a"]
    ring.disk = "not saved: the disk is full"
    ring.save_again = lambda: setattr(ring, "disk", "")
    world.attach("a", Keys(ring))
    with pytest.raises(KeyChangeError):
        world.run("b", USE, NEW)
    world.start_operation("a", REMOVE, OLD)
    run_deadline(world)
    assert world.rings_are(NEW)
    assert ring.disk
    run_deadline(world)
    assert not ring.disk


def test_a_removal_that_is_cancelled_while_it_waits_changes_nothing_and_blocks_nothing():
    world = switched()
    world.services["a"].abandon(world.start_operation("a", REMOVE, OLD))
    run_deadline(world)
    assert world.rings_are(NEW, OLD)
    world.run("a", REMOVE, OLD)
    assert world.rings_are(NEW)


def test_a_routine_removal_is_refused_if_a_member_fails_meanwhile():
    world = switched()
    token = world.start_operation("a", REMOVE, OLD)
    end(world, "c", MemberState.FAILED)
    run_deadline(world)
    assert world.error(token).refused
    assert world.error(token).report.failed == ("c",)
    assert world.rings_are(NEW, OLD)
    world.run("b", REMOVE, OLD, leaked=True)  # the leases were released


@pytest.mark.parametrize(
    ("state", "leaked"), [(MemberState.LEFT, None), (MemberState.FAILED, True)]
)
def test_a_leave_does_not_stop_a_removal_and_nothing_stops_that_of_a_leaked_key(state, leaked):
    world = KeyWorld("abc", NEW, OLD)
    token = world.start_operation("a", REMOVE, OLD, leaked=leaked)
    end(world, "c", state)
    world.settle()
    assert not world.report(token).failed
    assert world.rings_are(NEW)


def seen_by_b(state):
    """Return members of which only ``b`` lists a former member ``c``, in ``state``."""
    world = KeyWorld("ab", NEW, OLD)
    gone = attrs.evolve(world.hosts["b"].find("b"), name="c", state=state)
    world.attach("b", Keys(world.rings["b"], lambda: [gone]))
    return world


def test_a_routine_removal_is_refused_if_only_a_peer_knows_of_a_failure():
    world = seen_by_b(MemberState.FAILED)
    with pytest.raises(KeyChangeError, match="b: it lists a failed member: c; wait") as caught:
        world.run("a", REMOVE, OLD)
    assert caught.value.refused
    assert world.rings_are(NEW, OLD)


@pytest.mark.parametrize(
    ("state", "leaked"),
    [(MemberState.LEFT, None), (MemberState.FAILED, True), (MemberState.FAILED, False)],
)
def test_a_peers_list_stops_no_other_removal_and_leaves_no_warning(state, leaked):
    world = seen_by_b(state)
    assert world.run("a", REMOVE, OLD, leaked=leaked).answers["b"].warning == ""
    assert world.rings_are(NEW)


def test_a_search_for_a_local_key_asks_nobody():
    world = KeyWorld("abc", OLD, NEW)
    world.services["a"].call(KeyCommand(LIST, id_of(NEW)), 1)
    assert list(world.report(1).answers) == ["a"]
    assert not world.letters


def test_a_search_does_not_wait_for_a_slow_member_once_the_key_is_found():
    world = KeyWorld("abc")
    world.rings["b"].install(NEW)
    world.services["a"].call(KeyCommand(LIST, id_of(NEW)), 1)
    world.deliver()
    assert list(world.report(1).answers) == ["a", "b"]
    assert world.settle() == 1  # the late response does not end it again
