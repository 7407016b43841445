"""The cache of members by tag, while another thread changes the member table."""

from types import SimpleNamespace

import attrs
import pytest

from trio_gossip import Address, Member, MemberState
from trio_gossip._model.tags import pack_tags
from trio_gossip._runtime.jobs.ownership import RANKINGS_MAX, Ownership

LEADER = pack_tags({"role": "leader"})


class Table:
    """A stand-in for the engine, in which "a" has the tag and "b" has none."""

    def __init__(self):
        self.version = 1
        self.reads = 0
        self.after_reading = {}
        """A function to call once, when a reader has passed the member of that name."""
        self.entries = {
            name: Member(name, Address(name, 1), MemberState.ALIVE, 1, meta)
            for name, meta in [("a", LEADER), ("b", b"")]
        }
        self.ownership = Ownership(SimpleNamespace(engine=self))

    def member(self, name):
        return self.entries.get(name)

    def members(self):
        self.reads += 1
        found = []
        for name in self.entries:
            found.append(self.entries[name])
            self.after_reading.pop(name, lambda: None)()
        return tuple(found)

    def write(self, name, **changes):
        self.entries[name] = attrs.evolve(self.entries[name], **changes)

    def hand_over(self):
        for name, meta in [("a", b""), ("b", LEADER)]:
            self.write(name, meta=meta)
            self.version += 1

    def leaders(self):
        return self.ownership.owners("key", 2, "role=leader")


@pytest.mark.parametrize("passed", ["a", "b"])
def test_changes_during_a_lookup_give_neither_a_mixed_nor_a_lasting_old_answer(passed):
    table = Table()
    table.after_reading[passed] = table.hand_over
    assert table.leaders() == table.leaders() == [table.entries["b"]]


@pytest.mark.parametrize("change", [{"meta": b""}, {"state": MemberState.FAILED}])
def test_a_change_shows_in_no_owner_until_it_has_its_version(change):
    table = Table()
    before = table.leaders()
    table.write("a", **change)
    assert table.leaders() == before


def test_an_owner_has_its_latest_incarnation_without_another_read_of_the_table():
    table = Table()
    table.leaders()
    table.write("a", incarnation=2)
    assert [owner.incarnation for owner in table.leaders()] == [2]
    assert table.reads == 1


@pytest.mark.parametrize(("other_tags", "reads"), [(RANKINGS_MAX - 1, 0), (RANKINGS_MAX, 1)])
def test_the_oldest_tag_is_dropped_beyond_the_limit(other_tags, reads):
    table = Table()
    table.leaders()
    for number in range(other_tags):
        table.ownership.ranking(f"zone={number}")
    table.reads = 0
    assert table.leaders() == [table.entries["a"]]
    assert table.reads == reads


def test_a_new_entry_leaves_the_cache_that_another_thread_may_hold_unchanged():
    table = Table()
    held = table.ownership._tagged
    table.leaders()
    assert not held
    assert table.ownership._tagged
