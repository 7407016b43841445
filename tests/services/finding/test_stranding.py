"""When a member counts as having reached nobody, and which expiring rows are then lost."""

import pytest

from trio_gossip.services._expiring.rows import encode_row
from trio_gossip.services._finding.stranding import Contacts, has_pending_row

VALUE = encode_row("map\0key", "writer", b"1", (1, 100, 500))
DELETION = encode_row("map\0key", "writer", b"", (1, 0, 500))


@pytest.mark.parametrize(("row", "ends_ms"), [(VALUE, 100), (DELETION, 500)])
def test_a_value_matters_until_it_expires_and_a_deletion_while_it_is_kept(row, ends_ms):
    assert has_pending_row([row], ends_ms - 1)
    assert not has_pending_row([row], ends_ms)


ALONE = {"has_had_peers": False, "has_store": False}
NOT_A_SEED = Contacts(has_seeds=True)
OWN_SEED = Contacts(has_seeds=True, has_reached_seed=True)


def test_a_member_that_has_reached_no_seed_is_stranded_from_the_start():
    assert NOT_A_SEED.is_stranded(**ALONE)
    assert NOT_A_SEED.ends_stranded(**ALONE, has_silent_seed=False)


def test_one_of_several_seeds_is_stranded_only_when_it_ends():
    assert not OWN_SEED.is_stranded(**ALONE)
    assert OWN_SEED.ends_stranded(**ALONE, has_silent_seed=True)
    assert not OWN_SEED.ends_stranded(**ALONE, has_silent_seed=False)


def test_a_member_that_was_started_without_seeds_is_alone_on_purpose():
    assert not Contacts().is_stranded(**ALONE)
    assert not Contacts().ends_stranded(**ALONE, has_silent_seed=True)


@pytest.mark.parametrize("contacts", [NOT_A_SEED, OWN_SEED])
@pytest.mark.parametrize("rescue", ["has_had_peers", "has_store"])
def test_a_peer_or_a_store_keeps_a_member_from_being_stranded(contacts, rescue):
    facts = ALONE | {rescue: True}
    assert not contacts.is_stranded(**facts)
    assert not contacts.ends_stranded(**facts, has_silent_seed=True)
