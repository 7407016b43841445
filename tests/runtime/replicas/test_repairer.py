"""What starts a holder's exchanges, what it sends in them, and how it serves those of others."""

import math

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.clocks import START
from tests.runtime.replicas.scripted import FAILURE, NAME, NEWS, snapshot_of
from tests.runtime.scripted_calls import LOST
from tests.runtime.topics.scripted import Process
from trio_gossip import (
    MemberJoined,
)
from trio_gossip._runtime.replicas.repairer import GREETINGS_MAX
from trio_gossip._runtime.replicas.replicator import _BATCH_DELTAS
from trio_gossip.codec._services import TOPICS_CAPABILITY, TOPICS_SERVICE
from trio_gossip.services._replicas.repairs import EXCHANGE_SECONDS, GATHER_SECONDS, UNREACHED_MAX
from trio_gossip.services._replicas.wire import (
    Status,
    Verb,
    digest_of,
    encode,
    wire_name,
)

SOON = 1.25 * GATHER_SECONDS
PULL = ("a", Verb.PULL)
GREETING = ("a", Verb.GREET)


def delta(word):
    return wire_name(NAME), b"delta " + word


async def follow(peer, restarts=0):
    """Let a peer offer topics, and return its publishing process once the member is connected."""

    async def serve(far):
        is_topics = far.opening.service == TOPICS_SERVICE
        await (serve_topics if is_topics else serve_calls)(far)

    process = Process(restarts)
    serve_topics = await process.dial()
    serve_calls = peer.node.serve
    peer.node.serve = serve
    peer.node.announce(capabilities=TOPICS_CAPABILITY)
    await wait_all_tasks_blocked()
    return process


async def rejoin(peer):
    peer.node.leave()
    peer.node.announce()
    await wait_all_tasks_blocked()


# -- topics -----------------------------------------------------------------------------


async def test_only_the_deltas_of_peers_are_merged(me, autojump_clock):
    (peer,) = await me.hold("a")
    process = await follow(peer)
    process.publisher.publish([delta(b"1")])
    me.cluster.publish(*delta(b"2"))
    me.cluster.publish(NEWS, b"")
    process.publisher.publish([delta(b"3")])
    await trio.sleep(SOON)
    assert (me.process.words, me.calls) == ({b"1", b"3"}, [])


async def test_other_tasks_run_between_the_batches_of_a_backlog(me, autojump_clock):
    (peer,) = await me.hold("a")
    process = await follow(peer)
    process.publisher.publish([delta(b"%d" % n) for n in range(4 * _BATCH_DELTAS)])
    for _ in range(10):
        await trio.lowlevel.checkpoint()
        if me.process.words:
            break
    assert len(me.process.words) in (_BATCH_DELTAS, 2 * _BATCH_DELTAS)


async def test_a_gap_starts_a_repair_on_both_sides(me, autojump_clock):
    (peer,) = await me.hold("a")
    process = await follow(peer)
    await follow(peer, restarts=1)  # for the next dial
    await process.far.stream.aclose()
    await trio.sleep(SOON)
    assert me.sent() == [GREETING, PULL]


async def test_an_announcement_is_answered_with_a_pull_alone(me, autojump_clock):
    _, announcer = await me.hold("a", "b")
    announcer.words = {b"theirs"}
    me.process.words = {b"ours"}
    process = await follow(announcer)
    process.publisher.publish([(NEWS, b"")])
    await trio.sleep(SOON)
    assert (me.sent(), me.process.words, me.warnings) == (
        [("b", Verb.PULL)],
        {b"ours", b"theirs"},
        [],
    )


@pytest.mark.parametrize("how", ["has left", "has no replica", "is suspect"])
async def test_a_repair_replaces_the_pull_from_an_announcer_that_is_lost(me, autojump_clock, how):
    _, announcer = await me.hold("a", "b")
    process = await follow(announcer)
    process.publisher.publish([(NEWS, b"")])
    await wait_all_tasks_blocked()
    if how == "has left":
        announcer.node.leave()
    elif how == "has no replica":
        announcer.status = Status.ABSENT
    else:
        announcer.node.suspect()
    await trio.sleep(SOON if how == "has left" else 2 * SOON)
    assert me.sent() == [("b", Verb.PULL) if how == "is suspect" else PULL]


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
    await rejoin(peer)
    if has_left:
        peer.node.leave()
        await trio.sleep(1.25 * GATHER_SECONDS)
    else:
        await trio.sleep((GREETINGS_MAX + 2) * GATHER_SECONDS)
    assert me.sent() == [GREETING] * greetings
    await rejoin(peer)
    assert me.sent() == [GREETING] * (greetings + 1)


async def test_a_peer_that_is_being_greeted_gets_no_second_greeting(me, autojump_clock):
    (peer,) = await me.hold("a")
    peer.responses[Verb.GREET] = encode(Status.STRANGER)
    await rejoin(peer)
    await rejoin(peer)
    assert me.sent() == [GREETING]


async def test_a_member_that_drains_neither_greets_nor_repairs_until_it_rejoins(me, autojump_clock):
    (peer,) = await me.hold("a")
    await me.serve(Verb.GREET)
    await me.begin_drain()
    await trio.sleep(SOON)
    await rejoin(peer)
    await trio.sleep(SOON)
    assert me.calls == []
    me.features.draining.resume()
    await trio.sleep(SOON)
    assert me.sent() == [PULL]


async def test_a_member_does_not_greet_itself(me, autojump_clock):
    await me.hold("a")  # a greeting would start a repair with this peer
    me.driver.publish(MemberJoined(me.engine.local))
    await trio.sleep(SOON)
    assert me.calls == []


@pytest.mark.parametrize(
    ("end", "comeback", "repairs"),
    [("fail", "announce", True), ("fail", "restart", False), ("leave", "announce", False)],
)
@pytest.mark.parametrize("is_before_start", [False, True])
async def test_only_the_return_of_a_failed_process_starts_a_repair(
    me, autojump_clock, end, comeback, repairs, is_before_start
):
    node = me.add_peer("a").node
    if is_before_start:
        getattr(node, end)()
    await me.hold()
    if not is_before_start:
        getattr(node, end)()
    getattr(node, comeback)()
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
    (peer,) = await me.hold("a" if is_first else "top")
    announced = me.listen()
    me.process.words = set(ours)
    peer.words = set(theirs)
    await me.serve(Verb.PULL)
    await me.serve(Verb.GREET, sender=peer.name)
    await trio.sleep(SOON)
    pushed = [call.body for call in me.calls if call.verb is Verb.REPAIR]
    assert pushed == ([snapshot_of(*ours)] if pushes else [])
    assert announced == ([NEWS] if announces else [])
    assert me.warnings == []


@pytest.mark.parametrize("settings", [{"push_pull_interval": 100}])
async def test_the_periodic_exchange_pushes_without_an_announcement(me, autojump_clock):
    await me.hold("a")
    me.process.words = {b"ours"}
    await trio.sleep(125)
    assert me.sent() == [PULL, ("a", Verb.PUSH)]


async def test_a_silent_peer_is_reported_only_after_many_repairs(me, autojump_clock):
    (peer,) = await me.hold("a")
    peer.responses[Verb.STATUS] = LOST
    await me.serve(Verb.GREET)
    await trio.sleep((UNREACHED_MAX + 0.5) * GATHER_SECONDS)
    assert me.warnings == []
    await trio.sleep(GATHER_SECONDS)
    assert me.warnings == ["replica 'sets' could not exchange snapshots: no response from a"]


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
    limits = [remark.partition("did not end within ")[2] for remark in me.warnings]
    assert limits == [f"{EXCHANGE_SECONDS:g} s", f"{3 * EXCHANGE_SECONDS:g} s"]


async def test_a_lone_holder_learns_that_its_snapshot_fails(me, autojump_clock):
    await me.replicate()
    me.process.failing = {"snapshot"}
    await trio.sleep(SOON)
    assert me.warnings == ["replica 'sets' could not exchange snapshots: me has no snapshot"]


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
    announced = me.listen()
    for verb, announcements in [(Verb.PUSH, 0), (Verb.REPAIR, 1), (Verb.HAND_OVER, 2)]:
        for _ in range(2):
            await me.serve(verb, snapshot_of(verb.value))
        assert announced == [NEWS] * announcements


async def test_a_failing_merge_is_told_to_the_peer_and_the_replica_stays(me, autojump_clock):
    await me.hold()
    me.process.failing = {"merge"}
    assert await me.serve(Verb.PUSH) == (Status.FAILED, b"ZeroDivisionError: me cannot merge")
    assert await me.serve(Verb.STATUS) == (Status.HOLDING, b"")
    assert me.failures == {"replica_exchange_failed": 1}


@pytest.mark.parametrize(("peer", "sent"), [("top", [("top", Verb.PULL)]), ("a", [])])
async def test_an_heir_passes_the_state_on_to_the_first_holder(me, autojump_clock, peer, sent):
    await me.hold(peer)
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

    await me.replicate(run=run)
    me.nursery.start_soon(hang)
    await trio.sleep(1)
    assert await me.serve(Verb.STATUS) == (Status.HOLDING, b"")
    assert trio.current_time() == START + 10
