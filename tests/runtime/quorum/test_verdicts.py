"""What becomes of the verdicts of a partition when it heals, in the test kit."""

import pytest
import trio

from trio_gossip import MemberFailed

pytestmark = [pytest.mark.long, pytest.mark.parametrize("detector", ["evidence", "memberlist"])]


async def wait_for_failure(member):
    with trio.fail_after(60), member.events() as events:
        async for event in events:
            if isinstance(event, MemberFailed):
                return


def count(member, counter):
    return member.statistics().engine.counters.get(counter, 0)


async def test_only_the_far_side_withholds_its_verdicts(gossip_network, detector):
    async with gossip_network.clusters(*"abcd", quorum=["a"], detector=detector) as (a, b, c, _):
        await gossip_network.run_for(5)
        with gossip_network.partition(["a", "b"], ["c", "d"]):
            await wait_for_failure(c)
        for _ in range(100):
            await gossip_network.run_for(0.02)
            assert a.member("b").is_active
            assert b.member("a").is_active
        assert count(c, "gossip_withheld")
        assert not count(a, "gossip_withheld")


async def test_flush_names_a_young_member_beyond_a_link_that_stays_cut(gossip_network, detector):
    async with gossip_network.clusters(*"abc", quorum=[*"abc"], detector=detector) as (a, _, c):
        await gossip_network.run_for(5)
        with gossip_network.partition(["a"], ["c"]):
            with gossip_network.partition(["b"], ["c"]):
                await gossip_network.run_for(15)
            await c.wait_ready()
            for writer, other in ((a, "c"), (c, "a")):
                tokens = writer.expiring("tokens", ttl=600)
                tokens.set(other, b"revoked")
                assert await tokens.flush(timeout=1) == (other,)
