"""Two clusters on the same network do not merge."""

from __future__ import annotations

import pytest
import trio

from tests.runtime.world import host_of, names_of, seed_of, soon
from trio_gossip import JoinError

SECONDS = 120
"""The time that two clusters get to merge. It spans four push/pulls, the reaping of a failed
member, a survivor's search, and dozens of attempts to reach a lost address.
"""


@pytest.mark.long
@pytest.mark.parametrize("restarts", ["at once", "later"])
async def test_reusing_a_dead_members_address_does_not_merge_two_clusters(world, restarts):
    """An orchestrator gives the address to the next pod, which may belong to any cluster."""
    a, b, _ = await world.cluster_of("abc")
    x = await world.start("x")
    await world.kill("c")
    await soon(a.wait_member, "c", state="failed" if restarts == "at once" else "reaped")
    z = await world.start("z", host=host_of("c"))
    await z.join([seed_of("x")])
    await trio.sleep(SECONDS)
    assert names_of(a) == names_of(b) == ["a", "b"]
    assert names_of(x) == names_of(z) == ["x", "z"]


@pytest.mark.long
async def test_a_lone_member_at_a_dead_members_address_is_not_joined(world):
    a, _ = await world.cluster_of("ab")
    await world.kill("b")
    await soon(a.wait_member, "b", state="failed")
    z = await world.start("z", host=host_of("b"))
    await trio.sleep(SECONDS)
    assert names_of(a) == ["a"]
    assert names_of(z) == ["z"]


async def test_an_explicit_join_merges_two_clusters(world):
    a, _ = await world.cluster_of("ab")
    x, _ = await world.cluster_of("xy")
    await x.join([seed_of("a")])
    await soon(a.wait_member, "y")
    assert names_of(a) == ["a", "b", "x", "y"]


@pytest.mark.long
async def test_a_dead_member_is_not_revived_by_its_name_in_another_cluster(world):
    a, b, _ = await world.cluster_of("abc", cluster="shop")
    await world.kill("c")
    other = await world.start("c", cluster="bank")
    await soon(a.wait_member, "c", state="failed")
    await trio.sleep(SECONDS)
    assert names_of(a) == names_of(b) == ["a", "b"]
    assert names_of(other) == ["c"]


@pytest.mark.long
async def test_a_cluster_name_can_be_set_by_a_rolling_restart(world):
    await world.cluster_of("ab")
    for name in "ab":
        await world.kill(name)
        named = await world.start(name, cluster="shop", incarnation=2000)
        await named.join([seed_of("b" if name == "a" else "a")])
        await trio.sleep(60)
        assert names_of(named) == ["a", "b"]


@pytest.mark.long
async def test_clusters_with_different_names_never_merge(world, caplog):
    """Nor does a member without a cluster name bridge them, such as a monitor with both seeds."""
    a, b = await world.cluster_of("ab", cluster="shop")
    x, y = await world.cluster_of("xy", cluster="bank")
    with pytest.raises(JoinError, match="a belongs to the cluster 'shop', and x to another one"):
        await x.join([seed_of("a")])
    await trio.sleep(1)
    assert "belongs to the cluster 'shop'" in caplog.text, "the refusal must also be logged"

    monitor = await world.start("m")
    await monitor.join([seed_of("a")])
    with pytest.raises(JoinError, match="another one"):
        await monitor.join([seed_of("x")])
    await trio.sleep(SECONDS)
    assert names_of(a) == names_of(b) == names_of(monitor) == ["a", "b", "m"]
    assert names_of(x) == names_of(y) == ["x", "y"]
