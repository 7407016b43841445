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


@pytest.mark.parametrize("is_on_seed_host", [False, True])
def test_a_member_that_has_reached_no_seed_is_stranded_from_the_start(is_on_seed_host):
    assert NOT_A_SEED.is_stranded(**ALONE, is_on_seed_host=is_on_seed_host)
    assert NOT_A_SEED.ends_stranded(**ALONE, has_silent_seed=False)


def test_one_of_several_seeds_is_stranded_only_when_it_ends():
    assert not OWN_SEED.is_stranded(**ALONE, is_on_seed_host=True)
    assert OWN_SEED.ends_stranded(**ALONE, has_silent_seed=True)
    assert not OWN_SEED.ends_stranded(**ALONE, has_silent_seed=False)


def test_a_member_that_was_started_without_seeds_is_alone_on_purpose():
    assert not Contacts().is_stranded(**ALONE, is_on_seed_host=False)
    assert not Contacts().ends_stranded(**ALONE, has_silent_seed=True)


@pytest.mark.parametrize("contacts", [NOT_A_SEED, OWN_SEED])
@pytest.mark.parametrize("rescue", ["has_had_peers", "has_store"])
def test_a_peer_or_a_store_keeps_a_member_from_ending_stranded(contacts, rescue):
    assert not contacts.ends_stranded(**ALONE | {rescue: True}, has_silent_seed=True)


def test_a_member_with_a_store_is_not_stranded():
    assert not NOT_A_SEED.is_stranded(has_had_peers=False, is_on_seed_host=False, has_store=True)


def test_a_peer_stands_for_the_cluster_only_on_another_host_or_on_that_of_a_seed():
    facts = ALONE | {"has_had_peers": True}
    assert NOT_A_SEED.is_stranded(**facts, is_on_seed_host=False)
    assert not NOT_A_SEED.is_stranded(**facts, is_on_seed_host=True)
    joined_by_others = Contacts(has_seeds=True, has_met_other_host=True)
    assert not joined_by_others.is_stranded(**facts, is_on_seed_host=False)
