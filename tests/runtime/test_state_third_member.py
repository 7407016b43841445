"""What a third member gets from two that have long been the whole cluster."""

import pytest
import trio

from trio_gossip.services._state.spreading import REGOSSIP_MAX

TOMBSTONES = 4 * REGOSSIP_MAX


@pytest.mark.long
async def test_a_key_that_both_saw_deleted_stays_deleted_and_the_others_arrive(gossip_network):
    async with gossip_network.clusters("a", "b", state_records_max=TOMBSTONES) as (a, b):
        for key in ("deleted", "kept"):
            a.shared.set(key, b"v")
        await trio.sleep(5)  # b has both by gossip, and nobody to pass them on to

        # So many deletions arrive by stream, and in the end displace the first one's tombstone.
        a.shared.set("first", b"v")
        await a.confirm()  # the stream is open now, so it is faster than gossip
        a.shared.delete("first")
        a.shared.delete("deleted")
        for number in range(2 * TOMBSTONES):
            a.shared.delete(f"other-{number}")
            if number % (2 * REGOSSIP_MAX) == REGOSSIP_MAX + 1:
                await a.confirm()
        await trio.sleep(5)

        async with gossip_network.cluster("c", join=[b.local.address]) as c:
            await trio.sleep(10)
            for member in (a, b, c):
                assert [item.key for item in member.shared.items()] == ["kept"]
