"""The events that subscribers receive, and the isolation of slow subscribers."""

import pytest
import trio
import trio.testing

from tests.runtime.world import config_of, seed_of, soon, state_at, until
from trio_gossip import (
    Lagged,
    LocalProtocolError,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberRecovered,
    MemberState,
    MemberSuspected,
    MemberUpdated,
    MessageReceived,
    Reason,
    open_cluster,
)
from trio_gossip._model.failures import Evidence, RefusalReason
from trio_gossip._runtime.subscription import SUBSCRIPTIONS_MAX

CHANGES = (
    MemberJoined,
    MemberUpdated,
    MemberSuspected,
    MemberRecovered,
    MemberFailed,
    MemberLeft,
    MemberReaped,
)


@pytest.mark.long
async def test_events_and_the_snapshot_fit_together_without_a_gap(world):
    a = await world.start("a")
    subscriptions = []
    seen = []

    async def read(subscription):
        events = []
        seen.append(events)
        async for event in subscription:
            events.append(event)

    async with trio.open_nursery() as nursery:
        for name in "bcdefg":
            # Subscribe before each step, so that each subscription starts from a different state.
            subscriptions.append(a.events())
            nursery.start_soon(read, subscriptions[-1])
            member = await world.start(name)
            await member.join([seed_of("a")])
        world.lives["b"].cluster.update_meta(b"new")
        await world.lives["c"].cluster.leave()
        await world.kill("d")
        await soon(a.wait_member, "d", state="failed")
        for subscription in subscriptions:
            subscription.end()

    for subscription, events in zip(subscriptions, seen, strict=True):
        changes = [event for event in events if isinstance(event, CHANGES)]
        assert changes == events
        versions = [change.version for change in changes]
        assert versions == list(
            range(subscription.version + 1, subscription.version + len(changes) + 1)
        )
        view = {member.name: member for member in subscription.members}
        for change in changes:
            assert isinstance(change, MemberJoined) == (
                change.member.name not in view or not view[change.member.name].is_active
            )
            view[change.member.name] = change.member
        active = {name: member.state for name, member in view.items() if member.is_active}
        assert active == {member.name: member.state for member in a.members()}


@pytest.mark.long
async def test_a_snapshot_holds_every_event_that_was_delivered(world):
    a = await world.start("a")
    with a.events() as events:
        for name in "bcd":
            member = await world.start(name)
            await member.join([seed_of("a")])
            event = await soon(events.__anext__)
            assert isinstance(event, MemberJoined)
            assert event.member in a.members()


async def test_changes_of_the_local_member_are_events_too(world):
    a = await world.start("a")
    with a.events() as events:
        a.update_meta(b"x")
        await a.leave()
        await a.join([seed_of("a")])
        kinds = [type(await soon(events.__anext__)) for _ in range(3)]
    assert kinds == [MemberUpdated, MemberLeft, MemberJoined]


@pytest.mark.long
async def test_a_killed_member_is_reported_suspected_failed_and_reaped_with_reasons(world):
    a, _, _ = await world.cluster_of("abc")
    with a.events() as events:
        await world.kill("c")
        suspected, failed, reaped = [await soon(events.__anext__) for _ in range(3)]
    assert isinstance(suspected, MemberSuspected)
    assert suspected.reason in (Reason.PROBE_FAILED, Reason.ACCUSED)
    assert suspected.accusers
    assert isinstance(failed, MemberFailed)
    assert failed.reason in (Reason.SUSPICION_EXPIRED, Reason.REPORTED)
    assert set(failed.accusers) <= {"a", "b"}
    assert failed.accusers
    assert isinstance(reaped, MemberReaped)
    assert a.member("c") is None


@pytest.mark.long
@pytest.mark.parametrize(("cut", "reason"), [(1.0, Reason.ANSWERED), (3.0, Reason.REFUTED)])
async def test_a_member_that_was_only_cut_off_recovers(world, cut, reason):
    """At first only the accuser knows of the suspicion, so answering the accuser is enough."""
    a, b, _ = await world.cluster_of("abc")
    with a.events() as events:
        world.network.partition("10.0.0.2", ["10.0.0.1", "10.0.0.3"])
        event = await soon(events.__anext__)
        assert isinstance(event, MemberSuspected)
        assert event.member.name == "b"
        await trio.sleep(cut)
        world.network.heal()
        event = await soon(events.__anext__)
    assert isinstance(event, MemberRecovered)
    assert event.reason is reason
    assert state_at(a, "b") is MemberState.ALIVE
    assert event.member.incarnation == b.local.incarnation


@pytest.mark.parametrize("value", [*Evidence, *RefusalReason], ids=str)
def test_evidence_and_refusal_reasons_format_as_words_and_as_numbers(value):
    """``f"{event.evidence}"`` gives a word, as the reason and the state do."""
    assert f"{value}" == str(value) == value.name.lower()
    assert f"{value:d}" == str(int(value))


# -- subscriptions: bounded, ordered, and never blocking the driver or each other ----------------


async def read_events(events, count):
    return [await soon(events.__anext__) for _ in range(count)]


async def send_numbers(world, numbers):
    """Send one datagram per number from b to a, in order."""
    for number in numbers:
        world.lives["b"].cluster.send("a", b"%d" % number)
        await trio.sleep(0.01)


def numbers_in(events):
    """Return the number in each event, or the negated count of missed events for a Lagged."""
    return [
        -event.missed if isinstance(event, Lagged) else int(event.payload)
        for event in events
        if isinstance(event, Lagged | MessageReceived)
    ]


@pytest.mark.long
async def test_overflowing_events_are_replaced_in_order_by_one_lagged_event(world):
    a, _ = await world.cluster_of("ab")
    with a.events(limit=3) as events:
        await send_numbers(world, range(10))
        assert numbers_in(await read_events(events, 4)) == [0, 1, 2, -7]
        await send_numbers(world, range(10, 12))
        assert numbers_in(await read_events(events, 2)) == [10, 11]
    assert a.statistics().events_missed == 7


@pytest.mark.long
async def test_messages_without_a_subscriber_are_counted_as_unread(world):
    a, _ = await world.cluster_of("ab")
    await send_numbers(world, range(3))
    assert a.statistics().messages_unread == 3
    with a.events():
        await send_numbers(world, range(3))
    assert a.statistics().messages_unread == 3


@pytest.mark.long
async def test_a_freed_slot_takes_new_events_after_the_lagged_event(world):
    a, _ = await world.cluster_of("ab")
    with a.events(limit=3) as events:
        await send_numbers(world, range(5))
        assert numbers_in(await read_events(events, 1)) == [0]
        await send_numbers(world, range(5, 6))  # two events and a gap are queued: still full
        assert numbers_in(await read_events(events, 1)) == [1]
        await send_numbers(world, range(6, 8))  # one slot is free now
        assert numbers_in(await read_events(events, 4)) == [2, -3, 6, -1]


@pytest.mark.long
async def test_a_limit_of_one_still_delivers(world):
    a, _ = await world.cluster_of("ab")
    with a.events(limit=1) as events:
        await send_numbers(world, range(3))
        assert numbers_in(await read_events(events, 2)) == [0, -2]
        await send_numbers(world, range(3, 4))
        assert numbers_in(await read_events(events, 1)) == [3]


@pytest.mark.parametrize("limit", [0, -1])
async def test_a_subscription_limit_below_one_is_rejected(world, limit):
    a = await world.start("a")
    with pytest.raises(LocalProtocolError, match="at least 1"):
        a.events(limit=limit)


@pytest.mark.long
async def test_a_subscriber_that_never_reads_blocks_neither_readers_nor_the_engine(world):
    a, b = await world.cluster_of("ab")
    with a.events(limit=2), a.events() as events:
        for number in range(200):
            b.send("a", b"%d" % number)
            await trio.sleep(0.001)
        assert numbers_in(await read_events(events, 200)) == list(range(200))
        await trio.sleep(60)
        assert await a.ping("b") == pytest.approx(0.001)
    assert a.statistics().events_missed == 198
    assert a.statistics().engine.stalls == 0


@pytest.mark.long
async def test_a_consumer_that_sleeps_for_a_minute_delays_no_consumer_or_member(world):
    """It delays neither other members, nor other consumers, nor its own member."""
    a, b, c = await world.cluster_of("abc")
    with (
        b.events(limit=1000) as other_member,
        c.events(limit=1000) as same_member,
        c.events(limit=10) as unread,
        c.shared.changes() as changes,
    ):
        for number in range(30):
            a.broadcast(b"%d" % number)
            a.shared.set(f"key {number % 3}", b"%d" % number)
            await trio.sleep(2)
        for events in (other_member, same_member):
            assert sorted(numbers_in(await read_events(events, 30))) == list(range(30))
        for cluster in (a, b, c):
            assert cluster.statistics().engine.stalls == 0
            await until(lambda cluster=cluster: not cluster.statistics().engine.user_queue)
            assert cluster.health_score == 0
            assert len(cluster.members()) == 3
        assert await a.ping("c") == pytest.approx(0.001)
        assert numbers_in(await read_events(unread, 11))[-1] == -20
        last = [await soon(changes.__anext__) for _ in range(3)]
        assert sorted(change.value or b"" for change in last) == [b"27", b"28", b"29"]


@pytest.mark.long
async def test_iteration_yields_queued_events_and_ends_when_the_cluster_stops(world):
    a, _ = await world.cluster_of("ab")
    with a.events() as events:
        await send_numbers(world, range(3))
        await world.kill("a")
        assert numbers_in([event async for event in events]) == [0, 1, 2]
        with pytest.raises(StopAsyncIteration):
            await events.__anext__()


@pytest.mark.parametrize("stops", [True, False])
async def test_iterations_that_wait_end_when_the_cluster_stops_or_they_are_closed(world, stops):
    a = await world.start("a")
    events = a.events()

    async def read():
        assert [event async for event in events] == []

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(read)
        await trio.testing.wait_all_tasks_blocked()
        if stops:
            await world.kill("a")
        else:
            events.close()
    assert a.statistics().subscriptions == 0


async def test_the_local_leave_event_can_be_read_after_the_block(world):
    async with world.network.transport("10.0.0.1") as transport:
        async with open_cluster(config_of("a"), transport) as a:
            events = a.events()
        kinds = [type(event).__name__ async for event in events]
    assert kinds == ["MemberLeft"]


@pytest.mark.long
async def test_closing_inside_of_the_iteration_ends_it(world):
    a, _ = await world.cluster_of("ab")
    seen = []
    with a.events() as events:
        await send_numbers(world, range(5))
        async for event in events:
            seen.append(event)
            if len(seen) == 2:
                events.close()
    assert numbers_in(seen) == [0, 1]
    assert a.statistics().subscriptions == 0
    events.close()  # closing twice is harmless
    await send_numbers(world, range(2))
    assert [event async for event in events] == [], "a closed subscription must yield no events"


@pytest.mark.long
async def test_two_tasks_may_share_a_subscription(world):
    a, _ = await world.cluster_of("ab")
    got = []
    with a.events() as events:

        async def read():
            async for event in events:
                got.append(event)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            nursery.start_soon(read)
            await send_numbers(world, range(20))
            events.end()
    assert sorted(numbers_in(got)) == list(range(20))


@pytest.mark.long
async def test_every_step_of_an_iteration_is_a_checkpoint(world):
    a, _ = await world.cluster_of("ab")
    with a.events() as events:
        await send_numbers(world, range(2))
        for _ in range(2):
            with trio.testing.assert_checkpoints():
                await events.__anext__()


@pytest.mark.long
async def test_there_is_a_bound_on_subscriptions(world):
    a = await world.start("a")
    kept = [a.events() for _ in range(SUBSCRIPTIONS_MAX)]
    with pytest.raises(LocalProtocolError, match=f"more than {SUBSCRIPTIONS_MAX}"):
        a.events()
    kept[0].close()
    a.events().close()
    for subscription in kept:
        subscription.close()


@pytest.mark.long
async def test_an_abandoned_subscription_does_not_block_reliable_messages(world):
    """An abandoned subscription has no reader, so its full queue must not block messages."""
    a, b = await world.cluster_of("ab")
    b.send("a", b"first")
    async for _ in a.events(limit=2):
        break
    for number in range(5):
        b.send("a", b"%d" % number)
    await trio.sleep(0.1)
    with trio.fail_after(1), a.events():
        await b.send_reliable("a", b"last")
    assert a.statistics().subscriptions == 0


@pytest.mark.long
async def test_a_blocked_message_proceeds_when_the_full_subscription_is_dropped(world):
    a, b = await world.cluster_of("ab")
    full = a.events(limit=1)
    b.send("a", b"first")
    await trio.sleep(0.1)
    events = a.events()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(b.send_reliable, "a", b"last")
        await trio.sleep(0.1)
        assert not full.has_room
        del full
        with trio.fail_after(1):
            assert (await anext(events)).payload == b"last"


@pytest.mark.long
@pytest.mark.parametrize("is_queued", [True, False], ids=["already queued", "arrives later"])
async def test_an_iteration_cancelled_at_any_step_loses_no_event(world, is_queued):
    a, _ = await world.cluster_of("ab")
    got = []
    with a.events() as events:
        for step in range(8):
            if is_queued:
                await send_numbers(world, range(step, step + 1))
            async with trio.open_nursery() as nursery:

                async def read(scope):
                    with scope:
                        got.append(await events.__anext__())

                scope = trio.CancelScope()
                nursery.start_soon(read, scope)
                if not is_queued:
                    await trio.testing.wait_all_tasks_blocked()
                    a.send("a", b"%d" % step)
                    await trio.sleep(0.0005)
                for _ in range(step):
                    await trio.lowlevel.checkpoint()
                scope.cancel()
        got += await read_events(events, 8 - len(got))
    assert numbers_in(got) == list(range(8))
