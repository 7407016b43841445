"""A process asks its oldest peers for their removals, and passes on a bounded list of them."""

import pytest

from tests.services.keys.world import INSTALL, NEW, OLD, REMOVE, KeyWorld, id_of
from trio_gossip.services._keys.inheritance import Inheritance
from trio_gossip.services._keys.leftovers import ATTEMPTS_MAX, PEERS_MAX
from trio_gossip.services._keys.service import SAVE_SECONDS
from trio_gossip.services._keys.wire import (
    IDS_MAX,
    KeyOperation,
    KeyPhase,
    KeyRequest,
    Removal,
    decode_removals_untrusted,
    encode_answer,
    encode_request,
)


def world_of(peers, *secrets):
    """Return a world in which ``me`` has just met the peers, which are given oldest first."""
    world = KeyWorld(["me", *peers], NEW, *secrets)
    world.lives = {name: life for life, name in enumerate(peers)}
    for name in peers:
        world.services["me"].counted(name, True)
    return world


def asked(world):
    """Advance to the next deadline of ``me``, and return the targets of its open requests."""
    world.now = world.hosts["me"].deadline
    world.services["me"].handle_timeout()
    return sorted(request.target for request in world.letters)


def named_by_me(world):
    request = encode_request(KeyRequest(KeyOperation.LIST, KeyPhase.CHECK, leaked=True))
    response = world.services["me"].answer_untrusted(request, "a")
    return [removal.key_id for removal in decode_removals_untrusted(response)]


def inherit_old(world):
    asked(world)
    removal = Removal(id_of(OLD), 0.0, None)
    world.letters.popleft().answered(encode_answer("", (id_of(NEW),), "", [removal]))


@pytest.mark.parametrize("spare", [(), (OLD,)])
def test_the_oldest_of_many_peers_are_asked_at_once(spare):
    world = world_of("abcdefghijklmnopqrst"[: 2 * PEERS_MAX], *spare)
    assert world.hosts["me"].deadline == world.now
    assert asked(world) == ["a", "b", "c"]


def test_a_later_peer_is_asked_only_if_it_is_older():
    world = world_of("abc")
    asked(world)
    world.settle()
    for name, life in [("younger", 9), ("older", -1)]:
        world.add(name, NEW)
        world.lives[name] = life
    for name in ["a", "younger", "older"]:
        world.services["me"].met(name, "push-pull")
    assert asked(world) == ["older"]


def test_a_returning_peer_counts_with_its_new_life():
    world = world_of("abc")
    asked(world)
    world.settle()
    world.add("d", NEW)
    world.lives["d"] = -1
    world.services["me"].counted("d", True)
    world.lives["d"] = 9  # the engine reports the return before it updates its table
    assert asked(world) == []


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_peer_that_goes_before_it_responds_is_replaced(has_restarted):
    world = world_of("abcd")
    asked(world)
    world.dead.add("a")
    world.settle()
    if has_restarted:
        world.lives["a"] = 9
    else:
        del world.services["a"]
    assert asked(world) == []
    assert asked(world) == ["d"]


def test_a_peer_that_never_responded_is_asked_again_at_the_next_contact():
    world = world_of("a")
    world.dead.add("a")
    for _ in range(ATTEMPTS_MAX):
        assert asked(world) == ["a"]
        world.settle()
    world.services["me"].met("a", "push-pull")
    assert asked(world) == ["a"]


def test_the_removal_of_a_key_that_was_deployed_again_is_not_passed_on():
    world = world_of("a", OLD)
    inherit_old(world)
    assert named_by_me(world) == []


def test_a_removal_is_passed_on_until_the_key_is_installed_again():
    world = world_of("a")
    inherit_old(world)
    world.run("me", REMOVE, OLD, leaked=False)
    assert named_by_me(world) == [id_of(OLD)]
    world.run("me", INSTALL, OLD)
    assert named_by_me(world) == []


@pytest.mark.parametrize("step", [1, -1])
def test_the_latest_removal_and_the_earliest_end_of_grace_count(step):
    inheritance = Inheritance()
    for removal in [Removal(b"k", 90.0, 5.0), Removal(b"k", 30.0, None)][::step]:
        inheritance.add([removal], asked_at=100.0)
    assert inheritance.removals(110.0) == {b"k": Removal(b"k", 20.0, 15.0)}
    assert inheritance.removals(200.0) == {b"k": Removal(b"k", 0.0, 105.0)}


def test_old_removals_do_not_displace_a_recent_one():
    inheritance = Inheritance()
    inheritance.add([Removal(b"recent", 0.0, 5.0)], asked_at=100.0)
    inheritance.add([Removal(b"%d" % n, 0.0, None) for n in range(IDS_MAX)], asked_at=100.0)
    kept = inheritance.removals(100.0)
    assert len(kept) == IDS_MAX
    assert b"recent" in kept
    assert b"0" not in kept


def test_contacts_do_not_postpone_the_next_attempt_to_save():
    world = world_of("a")
    service = world.services["me"]
    attempts = []
    service._unsaved = lambda: "the disk is full"
    service._save_again = lambda: attempts.append(world.now)
    for _ in range(5):
        service.met("a", "push-pull")
        world.now += SAVE_SECONDS / 2
        service.handle_timeout()
    assert len(attempts) == 2
