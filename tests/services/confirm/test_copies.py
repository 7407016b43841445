"""When a peer is asked to sync its store, and whose syncs make a majority."""

import pytest

from trio_gossip import Address, Member, MemberState
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.services._confirm.copies import Copy, Storage, Writes, copy_gaps
from trio_gossip.services._confirm.gaps import Reason

NEEDED = Writes(state=3, mark=5)
LATER = Writes(state=4, mark=9)


def member(name, life=1):
    return Member(name, Address(name, 1), MemberState.ALIVE, 1, b"", VERSIONS_DEFAULT, life=life)


@pytest.mark.parametrize("held", [Writes(2, 9), Writes(4, 4)])
def test_a_peer_is_not_asked_before_it_has_both_kinds_of_writes(held):
    copy = Copy(member("b"), Storage.DISK)
    copy.want(NEEDED, held)
    assert not copy.is_due


def test_a_peer_is_asked_at_once_whether_it_has_a_store():
    assert Copy(member("b")).is_due


def test_one_sync_covers_all_that_the_peer_had_before_it():
    copy = Copy(member("b"), Storage.DISK)
    copy.want(NEEDED, LATER)
    assert copy.is_due
    copy.saved = copy.wanted
    copy.want(LATER, Writes(7, 12))
    assert not copy.is_due


def test_a_peer_without_a_store_counts_unasked_once_it_has_the_writes():
    copy = Copy(member("b"), Storage.MEMORY)
    copy.want(NEEDED, Writes(2, 9))
    assert not copy.saved.covers(NEEDED)
    copy.want(NEEDED, LATER)
    assert copy.saved == LATER
    assert not copy.is_due


def test_a_peer_whose_restart_would_not_show_is_asked_each_time():
    copy = Copy(member("b", life=0), Storage.MEMORY)
    copy.want(NEEDED, LATER)
    assert copy.is_due


KINDS = {
    "disk": (Storage.DISK, LATER),
    "slow": (Storage.DISK, Writes(3, 4)),
    "memory": (Storage.MEMORY, LATER),
    "fetching": (Storage.MEMORY, Writes()),
    "silent": (Storage.UNKNOWN, Writes()),
}


def gaps_of(hosts, listed=3):
    """Return the gaps of the hosts that are up. A plus joins the members of one host."""

    def copy(kind):
        storage, saved = KINDS[kind]
        return Copy(member(kind), storage, saved=saved)

    copies = [[copy(kind) for kind in host.split("+")] for host in hosts.split()]
    return [(gap.member, gap.reason) for gap in copy_gaps(NEEDED, copies, listed // 2 + 1)]


@pytest.mark.parametrize(
    "hosts",
    ["disk disk", "disk disk slow", "disk disk silent", "disk disk memory", "disk+slow disk disk"],
)
def test_the_stores_of_most_hosts_are_enough(hosts):
    assert gaps_of(hosts) == []


@pytest.mark.parametrize(
    ("hosts", "awaited"),
    [
        ("disk slow slow", ["slow", "slow"]),
        ("disk disk+slow", ["slow"]),
        ("disk disk+silent", ["silent"]),
        ("disk+slow disk silent", ["slow", "silent"]),
    ],
)
def test_all_members_of_most_hosts_must_have_saved(hosts, awaited):
    assert gaps_of(hosts) == [(name, Reason.UNSYNCED) for name in awaited]


def test_a_host_without_a_store_does_not_stand_in_for_one_that_is_down_or_slow():
    assert gaps_of("disk memory") == [("memory", Reason.NO_STORE)]
    assert gaps_of("disk memory slow") == [("slow", Reason.UNSYNCED)]
    assert gaps_of("disk disk memory memory", listed=5) == [("memory", Reason.NO_STORE)] * 2


def test_a_host_has_a_store_if_one_of_its_members_has():
    assert gaps_of("disk disk+memory") == []
    assert gaps_of("disk slow+memory") == [("slow", Reason.UNSYNCED)]
    assert gaps_of("disk memory+memory") == [("memory", Reason.NO_STORE)] * 2


@pytest.mark.parametrize("hosts", ["memory memory", "memory memory fetching", "memory memory disk"])
def test_memory_counts_if_most_hosts_have_no_store(hosts):
    assert gaps_of(hosts) == []


def test_memory_counts_only_once_it_has_the_writes():
    assert gaps_of("memory fetching") == [("fetching", Reason.UNSYNCED)]


@pytest.mark.parametrize("third", ["slow", "silent"])
def test_memory_does_not_overtake_a_host_that_may_have_a_store(third):
    assert gaps_of(f"memory memory {third}") == [(third, Reason.UNSYNCED)]


def test_a_lone_host_is_not_blamed_for_having_no_store():
    assert gaps_of("memory") == []  # the lack of a quorum has a gap of its own
