"""What starts a holder's exchanges, what it sends in them, and how it serves those of others."""

import math

import pytest
import trio

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, NAME, Holder, snapshot_of
from trio_gossip import (
    CallTimeoutError,
    Gap,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberState,
    MemberSuspected,
    TopicMessage,
)
from trio_gossip._runtime.replicas.repairer import GREETINGS_MAX
from trio_gossip._runtime.replicas.replicator import _BATCH_DELTAS
from trio_gossip.services._replicas.repairs import EXCHANGE_SECONDS, GATHER_SECONDS, UNREACHED_MAX
from trio_gossip.services._replicas.wire import (
    Status,
    Verb,
    announcement_topic,
    digest_of,
    encode,
    wire_name,
)

SOON = 1.25 * GATHER_SECONDS
NEWS = announcement_topic(NAME)
PULL = ("a", Verb.PULL)
GREETING = ("a", Verb.GREET)


def delta(sender, word):
    return TopicMessage(wire_name(NAME), sender, b"delta " + word)


# -- topics -----------------------------------------------------------------------------


async def test_only_the_deltas_of_peers_are_merged(me, autojump_clock):
    await me.hold("a")
    items = [delta("a", b"1"), delta("me", b"2"), TopicMessage(NEWS, "me", b""), delta("a", b"3")]
    await me.hub.deliver(*items)
    await trio.sleep(SOON)
    assert (me.process.words, me.client.calls) == ({b"1", b"3"}, [])


async def test_other_tasks_run_between_the_batches_of_a_backlog(me, autojump_clock):
    await me.hold()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(
            me.hub.deliver, *(delta("a", b"%d" % n) for n in range(4 * _BATCH_DELTAS))
        )
        for _ in range(10):
            await trio.lowlevel.checkpoint()
            if me.process.words:
                break
        assert len(me.process.words) in (_BATCH_DELTAS, 2 * _BATCH_DELTAS)


async def test_a_gap_starts_a_repair_on_both_sides(me, autojump_clock):
    await me.hold("a")
    await me.hub.deliver(Gap("a", "slow"))
    await trio.sleep(SOON)
    assert me.sent() == [GREETING, PULL]


async def test_an_announcement_is_answered_with_a_pull_alone(me, autojump_clock):
    _, announcer = await me.hold("first", "a")
    announcer.words = {b"theirs"}
    me.process.words = {b"ours"}
    await me.hub.deliver(TopicMessage(NEWS, "a", b""))
    await trio.sleep(SOON)
    assert (me.sent(), me.process.words, me.remarks) == ([PULL], {b"ours", b"theirs"}, [])


@pytest.mark.parametrize("how", ["has left", "has no replica", "is suspect"])
async def test_a_repair_replaces_the_pull_from_an_announcer_that_is_lost(me, autojump_clock, how):
    _, announcer = await me.hold("a", "announcer")
    await me.hub.deliver(TopicMessage(NEWS, "announcer", b""))
    if how == "has left":
        me.change("announcer", MemberLeft, state=MemberState.LEFT)
    elif how == "has no replica":
        announcer.status = Status.ABSENT
    else:
        me.change("announcer", MemberSuspected, state=MemberState.SUSPECT)
    await trio.sleep(SOON if how == "has left" else 2 * SOON)
    assert me.sent() == [("announcer", Verb.PULL) if how == "is suspect" else PULL]


# -- greetings --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("status", "has_left", "greetings"),
    [
        (Status.ABSENT, False, 1),
        (Status.STRANGER, False, GREETINGS_MAX),
        (Status.STRANGER, True, 1),
    ],
)
async def test_a_peer_is_greeted_until_it_responds_or_has_gone(
    me, autojump_clock, status, has_left, greetings
):
    (peer,) = await me.hold("a")
    peer.responses[Verb.GREET] = encode(status)
    me.change("a", MemberJoined)
    me.change("a", MemberJoined)
    if has_left:
        await trio.sleep(GATHER_SECONDS / 2)
        me.change("a", state=MemberState.LEFT)
        await trio.sleep(GATHER_SECONDS)
        me.change("a", state=MemberState.ALIVE)
    await trio.sleep((GREETINGS_MAX + 2) * GATHER_SECONDS)
    assert me.sent() == [GREETING] * greetings
    me.change("a", MemberJoined)
    await trio.sleep(GATHER_SECONDS / 2)
    assert me.sent() == [GREETING] * (greetings + 1)


async def test_a_member_that_drains_neither_greets_nor_repairs_until_it_rejoins(me, autojump_clock):
    await me.hold("a")
    me.drain.set_closed(True)
    await trio.sleep(SOON)
    me.change("a", MemberJoined)
    await me.serve(Verb.GREET)
    await trio.sleep(SOON)
    assert me.client.calls == []
    me.drain.set_closed(False)
    await trio.sleep(SOON)
    assert me.sent() == [PULL]


async def test_a_member_does_not_greet_itself(me, autojump_clock):
    await me.hold()
    me.engine.peers["me"] = me.engine.local
    me.change("me", MemberJoined)
    await trio.sleep(SOON)
    assert me.client.calls == []


@pytest.mark.parametrize(
    ("event", "state", "life", "repairs"),
    [
        (MemberFailed, MemberState.FAILED, 1, True),
        (MemberFailed, MemberState.FAILED, 2, False),
        (MemberLeft, MemberState.LEFT, 1, False),
    ],
)
@pytest.mark.parametrize("is_before_start", [False, True])
async def test_only_the_return_of_a_failed_process_starts_a_repair(
    me, autojump_clock, event, state, life, repairs, is_before_start
):
    me.add("a")
    if is_before_start:
        me.change("a", state=state)
    await me.hold()
    if not is_before_start:
        me.change("a", event, state=state)
    me.change("a", MemberJoined, state=MemberState.ALIVE, life=life)
    await trio.sleep(SOON)
    assert me.sent() == ([GREETING, PULL] if repairs else [GREETING])


@pytest.mark.parametrize("sender", ["a", "stranger"])
async def test_a_greeting_starts_a_repair_once_its_sender_is_known(me, autojump_clock, sender):
    await me.hold("a")
    status, _ = await me.serve(Verb.GREET, sender=sender)
    await trio.sleep(SOON)
    assert (status, me.sent()) == (
        (Status.HOLDING, [PULL]) if sender == "a" else (Status.STRANGER, [])
    )


# -- exchanges --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("ours", "theirs", "is_first", "pushes", "announces"),
    [
        ([], [], True, False, False),
        ([b"ours"], [], True, True, False),
        ([], [b"theirs"], True, False, True),
        ([b"ours"], [b"theirs"], False, True, False),
    ],
)
async def test_a_repair_pushes_and_announces_only_what_others_lack(
    me, autojump_clock, ours, theirs, is_first, pushes, announces
):
    (peer,) = await me.hold("a")
    me.ranking[:] = ["me", "a"] if is_first else ["a", "me"]
    me.process.words = set(ours)
    peer.words = set(theirs)
    await me.serve(Verb.PULL)
    await me.serve(Verb.GREET)
    await trio.sleep(SOON)
    pushed = [call.body for call in me.client.calls if call.verb is Verb.REPAIR]
    assert pushed == ([snapshot_of(*ours)] if pushes else [])
    assert me.hub.published == ([NEWS] if announces else [])
    assert me.remarks == []


async def test_the_periodic_exchange_pushes_without_an_announcement(nursery, autojump_clock):
    me = Holder(nursery, push_pull_interval=100)
    await me.hold("a")
    me.process.words = {b"ours"}
    await trio.sleep(125)
    assert me.sent() == [PULL, ("a", Verb.PUSH)]


async def test_a_silent_peer_is_reported_only_after_many_repairs(me, autojump_clock):
    (peer,) = await me.hold("a")
    peer.responses[Verb.STATUS] = CallTimeoutError("late")
    await me.serve(Verb.GREET)
    await trio.sleep((UNREACHED_MAX + 0.5) * GATHER_SECONDS)
    assert me.remarks == []
    await trio.sleep(GATHER_SECONDS)
    assert me.remarks == ["replica 'words' could not exchange snapshots: no response from a"]


@pytest.mark.parametrize(
    ("verb", "pulled"),
    [(Verb.PULL, ["a", "b"]), (Verb.STATUS, ["b", "b"])],
    ids=["fails", "silent"],
)
async def test_a_repair_is_repeated_if_the_first_holder_took_no_part(
    me, autojump_clock, verb, pulled
):
    first, _ = await me.hold("a", "b")
    first.responses[verb] = FAILURE
    await me.serve(Verb.GREET)
    await trio.sleep(3.5 * GATHER_SECONDS)
    assert me.sent() == [(name, Verb.PULL) for name in pulled]


async def test_a_slow_exchange_gets_more_time_and_so_does_the_next(me, autojump_clock):
    (peer,) = await me.hold("a")
    peer.words = {b"theirs"}
    peer.delays[Verb.PULL] = 1.5 * EXCHANGE_SECONDS
    await me.serve(Verb.GREET)
    await trio.sleep(3 * EXCHANGE_SECONDS)
    assert me.process.words == {b"theirs"}
    peer.delays[Verb.PULL] = math.inf
    await me.serve(Verb.GREET)
    await trio.sleep(3 * EXCHANGE_SECONDS + SOON)
    limits = [remark.partition("did not end within ")[2] for remark in me.remarks]
    assert limits == [f"{EXCHANGE_SECONDS:g} s", f"{3 * EXCHANGE_SECONDS:g} s"]


async def test_a_lone_holder_learns_that_its_snapshot_fails(me, autojump_clock):
    await me.start()
    me.process.failing = {"snapshot"}
    await trio.sleep(SOON)
    assert me.remarks == ["replica 'words' could not exchange snapshots: me has no snapshot"]


# -- serving ----------------------------------------------------------------------------


async def test_a_holder_sends_its_snapshot_only_for_a_pull_with_another_digest(me, autojump_clock):
    await me.hold()
    same = digest_of(snapshot_of())
    assert await me.serve(Verb.PULL, same) == (Status.HOLDING, b"")
    assert await me.serve(Verb.COMPARE, same) == (Status.HOLDING, b"")
    assert await me.serve(Verb.PULL, b"other") == (Status.DIFFERS, snapshot_of())
    assert await me.serve(Verb.COMPARE, b"other") == (Status.DIFFERS, b"")
    assert await me.serve(b"\xff") == (Status.UNKNOWN_VERB, b"")


async def test_a_change_is_announced_unless_a_periodic_exchange_has_brought_it(me, autojump_clock):
    await me.hold()
    for verb, announcements in [(Verb.PUSH, 0), (Verb.REPAIR, 1), (Verb.HAND_OVER, 2)]:
        for _ in range(2):
            await me.serve(verb, snapshot_of(verb.value))
        assert me.hub.published == [NEWS] * announcements


async def test_a_failing_merge_is_told_to_the_peer_and_the_replica_stays(me, autojump_clock):
    await me.hold()
    me.process.failing = {"merge"}
    assert await me.serve(Verb.PUSH) == (Status.FAILED, b"ZeroDivisionError: me cannot merge")
    assert await me.serve(Verb.STATUS) == (Status.HOLDING, b"")
    assert me.counters == {"replica_exchange_failed": 1}


@pytest.mark.parametrize(("ranking", "sent"), [(["a", "me"], [PULL]), (["me", "a"], [])])
async def test_an_heir_passes_the_state_on_to_the_first_holder(me, autojump_clock, ranking, sent):
    await me.hold("a")
    me.ranking[:] = ranking
    await me.serve(Verb.OFFER, digest_of(snapshot_of()), sender="leaver")
    await trio.sleep(SOON)
    assert me.sent() == sent


async def test_a_program_that_hangs_reports_no_status(me, autojump_clock):
    lock = trio.Lock()

    async def run(function):
        async with lock:
            return function()

    async def hang():
        async with lock:
            await trio.sleep(10)

    await me.start(run=run)
    me.nursery.start_soon(hang)
    await trio.sleep(1)
    assert await me.serve(Verb.STATUS) == (Status.HOLDING, b"")
    assert trio.current_time() == START + 10
