"""When a member saves a replica, when it leaves that to its peers, and what a save replaces."""

import pytest

from trio_gossip.services._replicas.saving import KEPT_AT_STOP, RESTS_MAX, Listing, Save, Saving

OURS = Save(b"state", b"ours", frozenset())


def listing(last_id, identity=b"file", size=0, **savers):
    by_digest = {digest.encode(): name for digest, name in savers.items()}
    return Listing(identity, by_digest, last_id, size)


@pytest.fixture
def saving():
    """A member that has just saved."""
    saving = Saving(lambda name: name == "peer")
    saving.on_saved(OURS, listing(5, ours="me"))
    return saving


def test_a_member_rests_only_while_its_peers_keep_changing_the_file(saving):
    assert not saving.look(listing(6, first="peer"))
    assert not saving.look(listing(7, second="peer"))
    assert saving.look(listing(7, second="peer"))


def test_only_a_limited_number_of_the_newest_snapshots_are_kept_at_a_stop(saving):
    saving.look(listing(99, **{f"d{number}": "me" for number in range(KEPT_AT_STOP + 2)}))
    assert saving.listing.savers.keys() - saving.newest == {b"d0", b"d1"}


def test_the_save_of_a_stranger_is_no_reason_to_rest(saving):
    assert saving.look(listing(7, first="peer", second="stranger"))


def test_a_member_takes_one_turn_in_sixty_and_then_yields_to_nobody(saving):
    listings = [listing(6 + turn, **{f"d{turn}": "peer"}) for turn in range(RESTS_MAX + 3)]
    *early, raced, later = listings
    assert [saving.look(seen) for seen in early] == [False] * RESTS_MAX + [True]
    assert not saving.yields_to(raced)
    saving.on_saved(OURS, raced)
    assert not saving.look(later)


def test_an_unchanged_state_is_not_written_again_when_another_has_replaced_its_snapshot(saving):
    saving.look(listing(6, theirs="stranger"))
    assert not saving.needs_write(OURS)
    assert not saving.needs_write(Save(b"", b"theirs", frozenset()))
    assert saving.needs_write(Save(b"", b"changed", frozenset()))


@pytest.mark.parametrize(
    "seen",
    [
        Listing(),
        listing(0),
        listing(4, old="peer"),
        listing(5, old="peer"),
        listing(9, b"other", old="peer"),
    ],
    ids=["removed", "emptied", "restored", "restored and saved to", "replaced"],
)
def test_a_file_that_has_lost_the_state_gets_it_again_whoever_it_names(saving, seen):
    assert saving.look(seen)
    assert saving.needs_write(OURS)


def test_merged_snapshots_are_folded_into_one_but_a_rejected_one_stays(saving):
    saving.look(listing(7, ours="me", good="x", bad="y"))
    saving.on_rejected(b"bad")
    assert not saving.needs_write(Save(b"", b"ours", saving.merged))
    saving.on_merged(b"good")
    assert saving.merged == {b"ours", b"good"}
    assert saving.needs_write(Save(b"", b"ours", saving.merged))
    assert not saving.has_merged_all


def test_a_rejected_snapshot_is_tried_again_only_now_and_then(saving):
    tries = 0
    for _ in range(100):
        saving.look(listing(6, bad="x"))
        if saving.has_untried:
            tries += 1
            saving.on_rejected(b"bad")
    assert tries == 2


def test_the_digests_of_replaced_snapshots_are_forgotten(saving):
    saving.on_rejected(b"bad")
    saving.look(listing(6, new="x"))
    assert not saving.tried


def test_the_pause_grows_with_the_own_snapshot_or_the_saved_one(saving):
    saving.look(listing(6, size=3_000_000, new="peer"))
    assert saving.pause == 4
    saving.on_saved(Save(bytes(2_000_000), b"large", frozenset()), listing(7))
    assert saving.pause == 3


def test_a_look_at_an_unchanged_file_neither_causes_a_write_nor_counts_as_a_rest(saving):
    replaced = listing(6, theirs="stranger")
    for _ in range(RESTS_MAX + 1):
        assert saving.look(replaced)
    assert not saving.needs_write(OURS)
    assert not saving.look(listing(7, next="peer"))
