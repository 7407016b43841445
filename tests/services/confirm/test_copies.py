"""When a peer is asked to sync its store, and whose syncs make a majority."""

import pytest

from trio_gossip import Address, Member, MemberState
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.services._confirm.copies import Copy, Writes, copy_gaps

NEEDED = Writes(state=3, mark=5)
LATER = Writes(state=4, mark=9)


def member(name):
    return Member(name, Address(name, 1), MemberState.ALIVE, 1, b"", VERSIONS_DEFAULT)


@pytest.mark.parametrize("held", [Writes(2, 9), Writes(4, 4)])
def test_a_peer_is_not_asked_before_it_has_both_kinds_of_writes(held):
    copy = Copy(member("b"))
    copy.want(NEEDED, held)
    assert not copy.is_due


def test_one_sync_covers_all_that_the_peer_had_before_it():
    copy = Copy(member("b"))
    copy.want(NEEDED, LATER)
    assert copy.is_due
    copy.saved = copy.wanted
    copy.want(LATER, Writes(7, 12))
    assert not copy.is_due


@pytest.mark.parametrize(
    ("hosts", "unsaved", "missing"),
    [
        ([[], ["b"], ["c"]], ["c"], []),
        ([[], ["b"], ["c"]], ["b", "c"], ["b", "c"]),
        ([[], ["b1", "b2"]], ["b2"], ["b2"]),
        ([["a2"], ["b"], ["c"]], ["a2", "c"], ["a2", "c"]),
        ([["a2"], ["b"], ["c"]], ["a2"], []),
    ],
)
def test_all_members_of_most_hosts_must_have_saved(hosts, unsaved, missing):
    hosts = [[member(name) for name in names] for names in hosts]
    copies = {
        peer.name: Copy(peer, saved=Writes(3, 4) if peer.name in unsaved else LATER)
        for peers in hosts
        for peer in peers
    }
    assert [gap.member for gap in copy_gaps(NEEDED, hosts, 2, copies)] == missing


def test_nothing_is_expected_of_a_peer_that_cannot_be_asked():
    assert copy_gaps(NEEDED, [[], [member("bare")]], 2, {}) == []
