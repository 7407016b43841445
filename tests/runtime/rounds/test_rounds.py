"""Rounds, hints and preferred members in the kit."""

from collections import Counter

import pytest
import trio

from trio_gossip._runtime.jobs import ownership
from trio_gossip._runtime.rpc import choice
from trio_gossip.services._hints import service

ROUND = 20.0


@pytest.fixture
def long_rounds(monkeypatch):
    monkeypatch.setattr(service, "round_seconds", lambda _: ROUND)


@pytest.fixture
def lost_hints(long_rounds, monkeypatch):
    monkeypatch.setattr(service.Hints, "_handle", lambda *_: None)


async def start_a_round(member):
    """Return a subscription of a member whose round has just been sent."""
    messages = member.subscribe("old")
    member.presence.enter("old", "ann").__enter__()
    await trio.sleep(1)
    return messages


async def has_arrived(messages, seconds=0.1):
    with trio.move_on_after(seconds):
        return bool(await anext(messages))
    return False


def counted(name, *members):
    return sum(each.statistics().engine.counters.get(name, 0) for each in members)


@pytest.mark.long
async def test_a_small_cluster_sends_no_hints(gossip_network):
    async with gossip_network.clusters(*"abc") as members:
        a, b, _ = members
        messages = await start_a_round(a)
        messages.add("new")
        b.publish("new", b"1")
        with a.presence.enter("new", "bob"):
            assert await has_arrived(messages)
            assert len(b.presence.list("new")) == 1
        assert counted("hint_sent", *members) == 0


@pytest.mark.long
async def test_a_large_cluster_without_topics_and_presence_sends_none(gossip_network, long_rounds):
    async with gossip_network.clusters(*"abc") as members:
        await trio.sleep(2 * ROUND)
        assert counted("hint_sent", *members) == 0


@pytest.mark.long
async def test_without_hints_a_new_topic_and_a_new_entry_wait_for_the_round(
    gossip_network, lost_hints
):
    async with gossip_network.clusters(*"ab") as (a, b):
        messages = await start_a_round(a)
        messages.add("new")
        b.publish("new", b"1")
        with a.presence.enter("new", "bob"):
            assert not await has_arrived(messages, ROUND / 2)
            assert b.presence.list("new") == ()
            assert await has_arrived(messages, ROUND / 2)
            await trio.sleep(1)
            assert len(b.presence.list("new")) == 1


@pytest.mark.long
async def test_a_message_on_an_old_topic_fetches_the_earlier_ones_of_a_new_topic(
    gossip_network, lost_hints
):
    async with gossip_network.clusters(*"ab") as (a, b):
        messages = await start_a_round(a)
        messages.add("new")
        for topic in ("new", "old"):
            b.publish(topic, b"")
        with trio.fail_after(0.1):
            assert [(await anext(messages)).topic for _ in range(2)] == ["new", "old"]


@pytest.mark.long
async def test_too_many_changes_for_hints_cause_an_early_round(gossip_network, lost_hints):
    async with gossip_network.clusters(*"ab") as (a, b):
        messages = await start_a_round(a)
        for number in range(10 * service.OFFER_BURST):
            messages.add(f"new{number}")
        b.publish("new7", b"1")
        assert await has_arrived(messages)
        blocks = [a.presence.enter(f"new{n}", "bob") for n in range(2 * service.OFFER_BURST)]
        for block in blocks:
            block.__enter__()
        await trio.sleep(0.1)
        assert len(b.presence.list("new100")) == 1


@pytest.mark.long
@pytest.mark.parametrize("first", ["subscription", "message"])
@pytest.mark.parametrize("homes", ["leave", "join"])
async def test_a_new_topic_does_not_wait_when_both_homes_change(
    gossip_network, long_rounds, homes, first
):
    async with gossip_network.clusters(*"abcd") as (a, b, *others):
        names = (f"new{number}" for number in range(100))
        topic = next(n for n in names if {each.name for each in a.owners(n, 2)} == {"c", "d"})

        async def move(action):
            for member in others:
                await (member.leave() if action == "leave" else member.join([a.local.address]))
            await trio.sleep(1)

        if homes == "join":
            await move("leave")
        messages = await start_a_round(a)
        if first == "subscription":
            messages.add(topic)
        else:
            b.publish(topic, b"early")
        await trio.sleep(1)
        await move(homes)
        messages.add(topic)
        b.publish(topic, b"1")
        assert await has_arrived(messages)


@pytest.mark.long
async def test_a_watcher_without_an_entry_stays_up_to_date(gossip_network, long_rounds):
    async with gossip_network.clusters(*"abc") as (a, b, c):
        with b.presence.changes("new"):
            await trio.sleep(3 * ROUND)
            await start_a_round(a)
            with a.presence.enter("new", "bob"):
                await trio.sleep(0.1)
                assert (len(b.presence.list("new")), len(c.presence.list("new"))) == (1, 0)
        await trio.sleep(ROUND)
        sent = counted("hint_sent", b)
        await trio.sleep(2 * ROUND)
        assert counted("hint_sent", b) == sent


@pytest.mark.long
async def test_callers_prefer_a_few_members_each_and_use_all_evenly(gossip_network, monkeypatch):
    for module in (ownership, choice):
        monkeypatch.setattr(module, "PREFERRED_MAX", 3)
    callees = {}

    async def ask(member):
        answer = await member.ask_any("role=web", "who")
        callees.setdefault(member, Counter())[answer] += 1

    async with gossip_network.clusters(*"abcdefgh", tags={"role": "web"}) as members:
        for member in members:

            async def who(question, name=member.local.name):
                await trio.sleep(1)
                return name.encode()

            member.answers("who")(who)
        for member in members:
            for _ in range(6):
                await ask(member)
        assert {len(each) for each in callees.values()} == {3}
        assert {*sum(callees.values(), Counter()).values()} == {6}
        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(ask, members[0])
        assert len(callees[members[0]]) == 8


@pytest.mark.long
@pytest.mark.parametrize("published", ["before", "during", "after"])
async def test_messages_that_a_short_subscription_missed_are_counted(
    gossip_network, lost_hints, published, caplog
):
    async with gossip_network.clusters(*"ab") as (a, b):
        messages = await start_a_round(a)
        for phase, change in [("before", messages.add), ("during", messages.discard), ("after", 0)]:
            if phase == published:
                b.publish("new", b"1")
            await trio.sleep(1)
            if change:
                change("new")
        await trio.sleep(ROUND)
        assert counted("topic_missed", a, b) == (published == "during")
        assert ("a closed its subscription to 'new'" in caplog.text) == (published == "during")


async def test_a_topic_that_is_dropped_and_added_again_does_not_wait_for_the_round(
    gossip_network, lost_hints
):
    async with gossip_network.clusters(*"ab") as (a, b):
        messages = await start_a_round(a)
        messages.discard("old")
        messages.add("old")
        b.publish("old", b"1")
        assert await has_arrived(messages)


@pytest.mark.long
async def test_a_publisher_starts_to_send_hints_when_the_cluster_grows(gossip_network, monkeypatch):
    monkeypatch.setattr(service, "round_seconds", lambda members: ROUND * (members > 2))
    async with gossip_network.clusters(*"ab") as (a, b):
        messages = await start_a_round(a)
        async with gossip_network.cluster("c") as c:
            await c.join([b.local.address])
            await trio.sleep(5)
            messages.add("starts a round")
            await trio.sleep(1)
            messages.add("new")
            b.publish("new", b"1")
            assert await has_arrived(messages)
