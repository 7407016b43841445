"""A silent seed holds up the calls for an owner only on members that have not found the cluster."""

from contextlib import AsyncExitStack

import pytest
import trio

from trio_gossip import CallTimeoutError, MemberJoined, open_member

SILENT = "10.0.0.9"


async def start(network, stack, name, host, seeds):
    async def worker(name):
        async with open_member(cluster="shop", join=seeds, start_timeout=2) as member:

            @member.answers("who")
            async def who(question):
                return name.encode()

            await trio.sleep_forever()

    (member,) = await stack.enter_async_context(network.programs(worker, name, host=host))
    return member


@pytest.fixture
def network(gossip_network):
    gossip_network.add_host(SILENT)
    gossip_network.isolate(SILENT)
    return gossip_network


@pytest.mark.long
async def test_a_member_that_has_joined_an_established_peer_takes_its_calls(network):
    async with AsyncExitStack() as stack:
        old = await start(network, stack, "old", "10.0.0.1", [])
        await old.wait_ready()
        new = await start(network, stack, "new", "10.0.0.1", [SILENT])
        await network.run_for(0.5)
        assert not new.is_ready, "the join continues"
        for key in map(str, range(20)):
            assert await old.ask_owner(key, "who") == old.owners(key)[0].name.encode()


@pytest.mark.history(4, quick=0)
async def test_a_hand_over_at_the_moment_of_the_join_reaches_the_new_owner(network, nursery):
    async with AsyncExitStack() as stack:
        old = await start(network, stack, "old", "10.0.0.1", [])
        await old.wait_ready()
        new = await stack.enter_async_context(network.cluster("new", cluster="shop"))

        @new.answers("who")
        async def who(question):
            return b"new"

        with old.events() as events:
            nursery.start_soon(new.join, [str(old.local.address), f"{SILENT}:7946"])
            async for event in events:
                if isinstance(event, MemberJoined) and event.member.name == "new":
                    break
        for key in map(str, range(20)):
            assert await old.ask_owner(key, "who") == old.owners(key)[0].name.encode()
        assert not new.is_ready, "the join continues"
        await new.wait_ready()


@pytest.mark.long
@pytest.mark.parametrize("names", [["first"], ["first", "second", "third"]])
async def test_first_members_wait_for_a_silent_seed_and_name_it(network, names):
    async with AsyncExitStack() as stack:
        members = [await start(network, stack, name, "10.0.0.1", [SILENT]) for name in names]
        await network.run_for(1)
        assert len(members[-1].members()) == len(names)
        with pytest.raises(CallTimeoutError, match=f"has no response from {SILENT}"):
            await members[-1].ask_owner("key", "who", timeout=1)
        assert await members[-1].ask_owner("key", "who") in [name.encode() for name in names]


async def test_a_timeout_after_the_start_blames_no_seed(network):
    async with AsyncExitStack() as stack:
        member = await start(network, stack, "first", "10.0.0.1", [SILENT])
        await member.wait_ready()

        @member.answers("hang")
        async def hang(question):
            await trio.sleep_forever()

        with pytest.raises(CallTimeoutError, match=r"did not end within 1 s$"):
            await member.ask_owner("key", "hang", timeout=1)
