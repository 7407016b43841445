"""The warning of a member whose state has no room for the writes of others."""

import pytest

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("name", "unit", "limit"), [("state", "records", 8), ("shared", "bytes", 100_000)]
)
async def test_a_full_member_warns_once_and_gets_the_keys_when_it_has_room(
    gossip_network, caplog, name, unit, limit
):
    network = gossip_network
    setting = f"state_{unit}_max"
    limits = {setting: limit, f"state_owner_{unit}_max": limit}
    async with network.cluster("a") as a, network.cluster("b", join="a", **limits) as b:
        written = getattr(a, name)
        for number in range(8):
            written.set(f"old/{number}", bytes(12_000))
        await network.run_for(5)
        assert caplog.messages == []

        for number in range(4):
            written.set(f"new/{number}", bytes(12_000))
        await network.run_for(30)
        (warning,) = caplog.messages
        assert warning == (
            f"this member drops writes of others, because cluster.{name} is full"
            f" ({setting}={limit}); they can still arrive once it has room. If this recurs,"
            f" delete keys, or raise {setting} on all members"
        )

        for number in range(8):
            written.delete(f"old/{number}")
        await network.run_for(60)
        assert [item.key for item in getattr(b, name).items()] == [f"new/{n}" for n in range(4)]
