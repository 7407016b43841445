"""Tests of the slot map: five members in one process, in virtual time."""

import pytest
from slot_map import SLOTS, SlotMap

NAMES = "abcde"


@pytest.fixture
async def maps(gossip_network):
    async with gossip_network.clusters(*NAMES) as clusters:
        yield {cluster.local.name: SlotMap(cluster, size=5) for cluster in clusters}


def owners(slots):
    return [slots.owner(slot) for slot in range(SLOTS)]


def serving(maps):
    """Return the members that would serve each of the first 50 slots."""
    return [[name for name in maps if maps[name].serves(slot)] for slot in range(50)]


async def test_all_members_name_the_same_owners_and_each_has_its_share(maps):
    before = owners(maps["a"])
    assert all(owners(slots) == before for slots in maps.values())
    assert all(150 < before.count(name) < 260 for name in NAMES)


async def test_only_the_slots_of_a_dead_member_move(gossip_network, maps):
    before = owners(maps["a"])
    await gossip_network.crash("e")
    await gossip_network.run_for(10)
    after = owners(maps["a"])
    assert "e" not in after
    assert all(old in (new, "e") for old, new in zip(before, after, strict=True))


async def test_in_a_partition_only_the_majority_serves(gossip_network, maps):
    before = serving(maps)
    with gossip_network.partitioned({"a", "b"}, {"c", "d", "e"}):
        for _ in range(20):  # the others declare a and b failed after about five seconds
            await gossip_network.run_for(0.5)
            assert all(len(names) <= 1 for names in serving(maps))
        assert not maps["a"].has_majority()
        assert all(len(names) == 1 and names[0] in "cde" for names in serving(maps))
    await gossip_network.wait_agreed()
    assert serving(maps) == before
