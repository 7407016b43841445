"""Key changes between members: leases, members that come and go, and local failures."""

import pytest

from tests.services.keys.world import INSTALL, LIST, NEW, OLD, OTHER, REMOVE, KeyWorld, id_of
from trio_gossip import KeyChangeError
from trio_gossip.services._keys.coordinator import CHECK_SECONDS
from trio_gossip.services._keys.participant import KeyParticipant
from trio_gossip.services._keys.service import Keys
from trio_gossip.services._keys.wire import KeyPhase, KeyRequest, encode_request
from trio_gossip.services.base import RequestRefusedError

FULL_DISK = "not saved: the disk is full"


def refusal_of(world, token):
    """Let a change finish, and return the errors for which it was refused."""
    world.settle()
    error = world.error(token)
    assert isinstance(error, KeyChangeError)
    assert error.refused
    return {name: each.error for name, each in error.report.answers.items() if not each.ok}


def test_removing_the_primary_key_is_refused_before_any_peer_is_asked():
    world = KeyWorld("abc", OLD, NEW)
    token = world.start_operation("a", REMOVE, OLD)
    assert not world.letters
    assert list(refusal_of(world, token)) == ["a"]


def test_a_key_with_which_one_member_encrypts_is_removed_nowhere():
    world = KeyWorld("ab", OLD, NEW)
    world.add("c", NEW, OLD)
    token = world.start_operation("a", REMOVE, NEW)
    assert refusal_of(world, token) == {"c": "the key is its primary key"}
    assert all(id_of(NEW) in ring.keys for ring in world.rings.values())


def test_a_member_that_joins_during_the_check_gets_the_key_too():
    world = KeyWorld()
    token = world.start_operation("a", INSTALL, NEW)
    world.add("d", OLD)
    world.settle()
    assert not world.report(token).failed
    assert world.rings_are(OLD, NEW)


def test_a_slow_check_changes_nothing_because_its_leases_could_expire():
    world = KeyWorld()
    token = world.start_operation("a", INSTALL, NEW)
    world.now += CHECK_SECONDS
    assert "the check phase took more than" in refusal_of(world, token)["a"]
    assert world.rings_are(OLD)


def test_a_commit_that_fails_locally_reaches_no_peer_and_blocks_no_later_change():
    world = KeyWorld()
    world.rings["a"].broken = "the store is broken"
    token = world.start_operation("a", INSTALL, NEW)
    assert refusal_of(world, token) == {"a": "the store is broken"}
    assert world.rings_are(OLD)
    world.rings["a"].broken = ""
    world.run("b", INSTALL, OTHER)
    assert world.rings_are(OLD, OTHER)


def test_a_lone_member_changes_its_keys():
    world = KeyWorld("a")
    world.run("a", INSTALL, NEW)
    assert world.rings_are(OLD, NEW)


def test_a_change_that_a_member_cannot_save_is_applied_and_reported_until_it_is_saved():
    world = KeyWorld()
    world.rings["b"].disk = FULL_DISK
    with pytest.raises(KeyChangeError) as caught:
        world.run("a", INSTALL, NEW)
    assert not caught.value.refused
    assert caught.value.report.answers["b"].error == FULL_DISK
    assert world.rings_are(OLD, NEW)
    assert list(world.run("a", LIST).failed) == ["b"]
    world.rings["b"].disk = ""
    assert not world.run("a", LIST).failed


def test_a_commit_that_fails_on_a_peer_is_reported_as_incomplete():
    world = KeyWorld()
    world.rings["b"].broken = "the store is broken"
    with pytest.raises(KeyChangeError) as caught:
        world.run("a", INSTALL, NEW)
    assert not caught.value.refused
    assert list(caught.value.report.failed) == ["b"]


def test_a_coordinator_that_has_ceased_to_be_active_still_finishes_its_change():
    world = KeyWorld()
    token = world.start_operation("a", INSTALL, NEW)
    _, *others = world.hosts["a"].members()
    world.hosts["a"].members = lambda: others
    world.settle()
    assert list(world.report(token).answers) == ["b", "c"]


def test_a_warning_reaches_the_member_that_asks():
    world = KeyWorld()
    world.rings["a"].warning = lambda: "no key file"
    world.attach("a", Keys(world.rings["a"]))
    assert world.run("b", LIST).answers["a"].warning == "no key file"
    assert world.run("b", LIST).answers["c"].warning == ""


@pytest.mark.parametrize("phase", [KeyPhase.DO, KeyPhase.RELEASE])
def test_a_listing_in_a_phase_of_a_change_is_refused(phase):
    with pytest.raises(RequestRefusedError, match="malformed"):
        KeyWorld().services["a"].answer_untrusted(encode_request(KeyRequest(LIST, phase)), "b")


# -- leases ----------------------------------------------------------------------------


@pytest.fixture
def participant():
    return KeyParticipant(KeyWorld("p").rings["p"], lambda _name: True)


def install(participant, phase, source, change):
    """Take one phase of an install, and return its error."""
    secret = NEW if phase is KeyPhase.DO else b""
    return participant.act(KeyRequest(INSTALL, phase, change, id_of(NEW), secret), source, 0.0)


def test_a_second_coordinator_cannot_interrupt_a_change(participant):
    assert install(participant, KeyPhase.CHECK, "a", 1) == ""
    assert install(participant, KeyPhase.CHECK, "b", 2) == "a is changing the keys"
    assert install(participant, KeyPhase.DO, "a", 1) == ""


def test_a_coordinator_is_not_blocked_by_the_lease_of_its_abandoned_change(participant):
    assert install(participant, KeyPhase.CHECK, "a", 1) == ""
    assert install(participant, KeyPhase.CHECK, "a", 2) == ""
    assert install(participant, KeyPhase.DO, "a", 2) == ""


def test_a_late_release_does_not_end_the_lease_of_another_change(participant):
    assert install(participant, KeyPhase.CHECK, "a", 2) == ""
    install(participant, KeyPhase.RELEASE, "a", 1)
    assert install(participant, KeyPhase.DO, "a", 2) == ""
