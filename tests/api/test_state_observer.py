"""A write is told to the observer of a member, if that has one."""

from tests.runtime.world import World


async def test_the_story_of_a_test_tells_of_a_write(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.shared.set("flag", b"on")
    assert any("a sets the shared key 'flag'" in line for line in gossip_network.trace.lines())


async def test_a_member_outside_of_the_test_kit_can_write(nursery):
    a = await World(nursery).start("a")
    a.shared.set("flag", b"on")
    assert a.shared.get("flag") == b"on"
