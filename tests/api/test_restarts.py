"""Process restarts: at the same address, at a new address, and with a name conflict."""

from itertools import product

import pytest
import trio

from tests.runtime.world import address_of, config_of, names_of, seed_of, soon, state_at, until
from tests.tiers import slow
from trio_gossip import (
    Address,
    JoinError,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberState,
    MemberSuspected,
    NameConflict,
)

SOON = 2.0
"""Maximum virtual seconds until all members see a restarted process alive (LAN profile)."""


async def alive_everywhere_at(clusters, name, address):
    """Wait up to SOON seconds until all members see ``name`` alive at ``address``."""

    def is_there(cluster):
        member = cluster.member(name)
        return (
            member is not None and member.address == address and member.state is MemberState.ALIVE
        )

    with trio.fail_after(SOON):
        while not all(is_there(cluster) for cluster in clusters):
            await trio.sleep(0.01)


ADDRESSES = {
    "same address": address_of("b"),
    "other port": address_of("b", 7999),
    "other host": Address("10.0.7.7", 7946),
}
INCARNATIONS = {"same": 1000, "newer": 1001, "older": 1}
MANY = "abcdefghijklmnop"


@pytest.mark.long
@pytest.mark.parametrize(
    ("address", "incarnation", "members"),
    [
        *product(ADDRESSES, INCARNATIONS, ["ab"]),
        ("same address", "older", "abcde"),
        ("other port", "same", "abcde"),
        ("other host", "newer", "abcde"),
        *(
            slow(address, incarnation, MANY)
            for address, incarnation in zip(ADDRESSES, INCARNATIONS, strict=True)
        ),
    ],
)
async def test_a_process_restarted_at_once_is_alive_everywhere_within_two_seconds(
    world, address, incarnation, members
):
    address, incarnation = ADDRESSES[address], INCARNATIONS[incarnation]
    clusters = await world.cluster_of(members)
    await trio.sleep(5)
    await world.kill("b")
    others = [cluster for cluster in clusters if cluster.local.name != "b"]
    again = await world.start("b", host=address.host, port=address.port, incarnation=incarnation)
    await again.join([seed_of("a")])
    await alive_everywhere_at([*others, again], "b", address)
    await trio.sleep(30)
    assert all(state_at(cluster, "b") is MemberState.ALIVE for cluster in others)
    assert names_of(again) == sorted(members)


@pytest.mark.long
@pytest.mark.parametrize("members", ["ab", "abcde", MANY])
async def test_a_process_restarted_without_seeds_rejoins_within_five_seconds(world, members):
    """A first member has no seeds, and its peers, which still see it alive, have no updates."""
    await world.cluster_of(members)
    await trio.sleep(20)
    await world.kill("a")
    again = await world.start("a")
    with trio.fail_after(5):
        while names_of(again) != sorted(members):
            await trio.sleep(0.01)


@pytest.mark.long
@pytest.mark.parametrize("port", [7946, 7999])
@pytest.mark.parametrize("state", ["suspect", "failed", "reaped"])
async def test_a_process_restarted_after_detection_is_alive_within_two_seconds(world, state, port):
    a, _, c, d = await world.cluster_of("abcd")
    await world.kill("b")
    seen = None if state == "reaped" else MemberState(state)
    await until(lambda: all(state_at(cluster, "b") is seen for cluster in (a, c, d)))
    again = await world.start("b", port=port)
    await again.join([seed_of("a")])
    await alive_everywhere_at([a, c, d, again], "b", address_of("b", port))


@pytest.mark.long
async def test_a_process_that_left_and_starts_elsewhere_is_alive_within_two_seconds(world):
    a, b, c = await world.cluster_of("abc")
    await b.leave()
    await world.kill("b")
    again = await world.start("b", host="10.0.7.7")
    await again.join([seed_of("a")])
    await alive_everywhere_at([a, c, again], "b", Address("10.0.7.7", 7946))


@pytest.mark.long
async def test_a_restart_at_a_new_address_is_reported_as_a_failure_and_a_join(world):
    a, _, _ = await world.cluster_of("abc")
    with a.events() as events:
        await world.kill("b")
        again = await world.start("b", port=7999, incarnation=1001)
        await again.join([seed_of("a")])
        event = await soon(events.__anext__)
        # The old process's host reports it gone, so a suspicion may come first.
        while isinstance(event, MemberSuspected | MemberRecovered):
            event = await soon(events.__anext__)
        joined = await soon(events.__anext__)
    assert isinstance(event, MemberFailed)
    assert event.member.address == address_of("b")
    assert isinstance(joined, MemberJoined)
    assert joined.member.address == address_of("b", 7999)
    assert joined.member.life == again.local.life != event.member.life


@pytest.mark.long
async def test_a_cluster_converges_after_all_members_restart(world):
    await world.cluster_of("abcd")
    for name in "abcd":
        await world.kill(name)
    again = [await world.start(name) for name in "abcd"]
    async with trio.open_nursery() as nursery:
        for cluster in again:
            nursery.start_soon(cluster.join, [seed_of("a"), seed_of("b")])
    with trio.fail_after(SOON):
        await world.wait_agreed(again)


@pytest.mark.long
async def test_a_duplicate_name_is_reported_as_a_conflict_on_both_sides(world):
    a, b, _ = await world.cluster_of("abc")
    twin = await world.start("twin", host="10.0.7.7", config=config_of("b"))
    conflicts = [world.listen([cluster], NameConflict) for cluster in (a, b, twin)]
    with pytest.raises(JoinError, match=r"b is taken by the process at 10\.0\.0\.2:7946"):
        await twin.join([seed_of("a")])
    await until(lambda: all(conflicts))
    await trio.sleep(20)
    # The conflict recurs with every push/pull, but is reported at most once a minute per peer.
    [at_a], [at_b], [at_twin] = conflicts
    assert (at_b.existing.address, at_b.other) == (b.local.address, twin.local.address)
    assert (at_twin.existing.address, at_twin.other) == (twin.local.address, b.local.address)
    assert {each.holder for each in (at_a, at_b, at_twin)} == {b.local.address}
    # The member that joined first keeps the name.
    assert a.member("b").address == address_of("b")


@pytest.mark.long
async def test_a_duplicate_name_on_the_same_host_does_not_replace_the_first_member(world):
    a, b, _ = await world.cluster_of("abc")
    same_host = {"host": b.local.address.host, "port": 7999}
    twin = await world.start("twin", **same_host, config=config_of("b", incarnation=1001))
    with a.events() as events:
        with pytest.raises(JoinError, match="b is taken by the process at"):
            await twin.join([seed_of("a")])
        await trio.sleep(5)
        events.end()
        assert [type(event) async for event in events] == [NameConflict]
    assert a.member("b").address == b.local.address


@pytest.mark.long
async def test_a_leave_by_a_duplicate_does_not_mark_the_original_as_left(world):
    a, _ = await world.cluster_of("ab")
    twin = await world.start("twin", host="10.0.7.7", config=config_of("b", incarnation=1001))
    found = []
    with a.events() as events:
        with pytest.raises(JoinError):
            await twin.join([seed_of("a")])
        await trio.sleep(2.0)
        await twin.leave()
        with trio.move_on_after(2.0):
            async for event in events:
                found.append(type(event))
    assert NameConflict in found
    assert MemberLeft not in found


async def test_two_lone_members_with_the_same_name_both_report_a_conflict(world):
    """Each could mistake the other for itself, and no third member can detect the conflict. This
    happens when all processes of a deployment are given the same name.
    """
    first = await world.start("b")
    twin = await world.start("twin", host="10.0.7.7", config=config_of("b"))
    with first.events() as at_first, twin.events() as at_twin:
        with pytest.raises(JoinError):
            await twin.join([seed_of("b")])
        conflicts = await soon(at_first.__anext__), await soon(at_twin.__anext__)
    assert all(isinstance(event, NameConflict) for event in conflicts)
    assert [event.other for event in conflicts] == [twin.local.address, first.local.address]
