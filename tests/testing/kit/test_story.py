"""Tests of the story: what the trace and a failure's report tell of the program."""

from __future__ import annotations

import asyncio
import logging
import re
from contextlib import suppress

import pytest
import trio

import trio_gossip
from trio_gossip import (
    AnswerError,
    Call,
    CallTimeoutError,
    Key,
    Keyring,
    LocalProtocolError,
    PeerUnreachableError,
    QuestionRefusedError,
    Topic,
    current_job,
    open_member,
)
from trio_gossip.testing import AsyncioNetwork, GossipNetwork, Trace
from trio_gossip.testing.kit import processes
from trio_gossip.testing.kit.folding import FIRST_OF_SHAPE, LAST_OF_CHAPTER, fold
from trio_gossip.testing.kit.report import STORY_LINES, failure_report
from trio_gossip.testing.kit.story import WRITES_CHECKED
from trio_gossip.testing.lines import TEXT_CHARACTERS, Line

SECRET = b"s3cr3t"
PACKETS = ("send", "deliver", "lose", "dial", "stream")


def story(network, *kinds):
    """Return the sentences of some kinds, each with its member, and with ``N`` for a token."""
    lines = [line.split(maxsplit=2) for line in network.trace.lines()]
    return [re.sub(r"token \d+", "token N", text) for _, kind, text in lines if kind in kinds]


def reported_story(network):
    report = failure_report(network, "test_it.py::test_it")
    return report[report.index("story") : report.index("non-packet records")]


def serve_visits(member):
    @member.answers("visit")
    async def visit(question):
        member.expiring("seen", ttl=60).set("seen/7", question.payload)
        return SECRET


VISIT = [
    "a calls 'visit' on b",
    "b begins 'visit' for a",
    "b sets 'seen/7' in the map 'seen'",
    "b answers 'visit'",
    "a gets the answer of 'visit' on b",
]

NETWORKS = pytest.mark.parametrize("kind", [GossipNetwork, AsyncioNetwork])


async def forever(*_):
    await (trio.Event() if trio.lowlevel.in_trio_task() else asyncio.Event()).wait()


@pytest.mark.long
@NETWORKS
@pytest.mark.parametrize("has_keys", [False, True])
def test_a_call_and_its_write_are_told_in_order_without_their_data(kind, has_keys):
    network = kind()
    keys = {"keyring": Keyring([Key.generate()])} if has_keys else {}

    async def main():
        async with network.clusters("a", "b", **keys) as (a, b):
            serve_visits(b)
            await a.ask("b", "visit", SECRET)
            with b.events():
                a.send("b", SECRET)
                await network.run_for(1)

    network.run(main)
    assert story(network, "call", "handler", "write") == VISIT
    assert story(network, "copy") == ["a receives 'seen/7' in the map 'seen' from b"]
    assert "MessageReceived sender=a" in reported_story(network)
    assert SECRET.decode() not in reported_story(network)


@pytest.mark.long
@NETWORKS
@pytest.mark.parametrize("block", ["programs", "apps"])
def test_the_story_of_programs_and_applications_is_told(kind, block):
    network = kind()

    async def program(_name):
        async with trio_gossip.open_member(join=["a"]) as member:
            serve_visits(member)
            network.note("is up")
            await forever()

    async def app(_scope, receive, send):
        await receive()
        async with trio_gossip.open_member(join=["a"]) as member:
            serve_visits(member)
            network.note("is up")
            await send({"type": "lifespan.startup.complete"})
            await receive()

    async def main():
        source = program if block == "programs" else lambda: app
        async with getattr(network, block)(source, "a", "b"):
            await network.wait_agreed()
            await network.cluster_of("a").ask("b", "visit", SECRET)

    network.run(main)
    assert story(network, "call", "handler", "write") == VISIT
    assert story(network, "note") == ["a is up", "b is up"]
    assert story(network, "ready")[-1] == "b is ready"


@pytest.mark.long
async def test_a_crash_names_the_writes_that_no_peer_has(gossip_network):
    async with gossip_network.clusters("a", "b") as (_, b):
        b.shared.set("old", b"1")
        b.shared.set("changed", b"1")
        await gossip_network.run_for(1)
        gossip_network.cut("b", "a")
        b.shared.set("changed", b"2")
        b.state.set("own", b"1")
        b.expiring("seen", ttl=60).set("seen/7", b"1")
        await gossip_network.crash("b")
    keys = "the shared key 'changed', 'seen/7' in the map 'seen'"
    told = story(gossip_network, "write", "fault")
    assert told[-2:] == ["b crash", f"b dies before any peer has its change of {keys}"]


@pytest.mark.long
@pytest.mark.parametrize("names", ["ab", "b"], ids=["flushed", "alone"])
async def test_a_crash_names_no_write_that_was_flushed_or_had_no_peer(gossip_network, names):
    async with gossip_network.clusters(*names) as members:
        seen = members[-1].expiring("seen", ttl=60)
        seen.set("seen/7", b"1")
        await seen.flush()
        await gossip_network.crash("b")
    assert story(gossip_network, "write", "flush") == [
        "b sets 'seen/7' in the map 'seen'",
        "b begins to flush its expiring keys",
        "b has flushed its expiring keys",
    ]


@pytest.mark.long
async def test_a_write_that_a_peer_has_had_is_not_named_although_it_was_replaced(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.shared.set("flag", b"old")
        await gossip_network.run_for(1)
        gossip_network.isolate("a")
        b.shared.set("flag", b"new")
        await gossip_network.crash("a")
    assert "dies" not in reported_story(gossip_network)


@pytest.mark.long
async def test_a_crash_names_nothing_that_no_peer_could_lack(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b), gossip_network.cluster("c") as stranger:
        stranger.shared.set("of another cluster", b"1")
        await gossip_network.crash("c")
        a.shared.set("same", b"1")
        await gossip_network.run_for(1)
        gossip_network.isolate("a")
        a.shared.set("same", b"1")
        a.shared.set("own", b"1")
        a.shared.delete("own")
        await gossip_network.crash("a")
        b.shared.set("of the last member", b"1")
        await gossip_network.crash("b")
    assert "dies" not in reported_story(gossip_network)


@pytest.mark.long
async def test_a_members_own_state_is_not_taken_for_a_write_that_could_be_lost(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        gossip_network.isolate("a")
        a.shared.set("flag", b"1")
        for number in range(WRITES_CHECKED):
            a.state.set(f"own/{number}", b"")
        await gossip_network.crash("a")
    assert story(gossip_network, "write")[-1].endswith("its change of the shared key 'flag'")


async def test_a_job_without_a_token_is_told(gossip_network):
    async with gossip_network.clusters("a", wire="serf") as (a,):
        await a.run_while_owner("mail", trio.sleep, 1)
    assert story(gossip_network, "job") == ["a starts 'mail'", "a finishes 'mail'"]


@pytest.mark.long
async def test_a_crash_says_that_a_store_may_have_the_write(gossip_network):
    async with gossip_network.clusters("a", "b", store="gossip.db") as (a, _):
        gossip_network.isolate("a")
        a.shared.set("flag", b"1")
        await gossip_network.crash("a")
    assert story(gossip_network, "write")[-1].endswith("'flag'; its store may have saved that")


@pytest.mark.long
async def test_data_that_does_not_fit_is_told_without_the_validators_words(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers(Call("count", request=dict[str, int], response=None))(forever)
        with pytest.raises(AnswerError):
            await a.ask_json("b", "count", {SECRET.decode(): "x"})
        with b.subscribe(Topic("counts", dict[str, int]), gaps=True) as messages:
            await gossip_network.run_for(1)
            a.publish_json("counts", {SECRET.decode(): "x"})
            await anext(messages)
    assert story(gossip_network, "call", "gap", "warning")[-3:] == [
        "a has its call of 'count' on b rejected: the request does not fit",
        "b may have missed messages of a (invalid)",
        "b logs: a message on the topic 'counts' does not fit",
    ]
    assert SECRET.decode() not in reported_story(gossip_network)


async def test_a_job_that_is_given_up_is_told_without_the_message_of_its_error(gossip_network):
    async def job():
        raise ValueError(SECRET)

    async with gossip_network.clusters("a") as (a,):
        with pytest.raises(trio_gossip.JobFailedError):
            await a.run_once("migrate", job, attempts=1)
    assert story(gossip_network, "warning")[-1].endswith("its last run raised ValueError")


@pytest.mark.long
async def test_jobs_with_one_key_and_different_tags_are_no_rivals(gossip_network):
    async with gossip_network.clusters("a", "b") as members:
        for zone, member in zip("12", members, strict=True):
            member.update_tags({"zone": zone})
            member.add_singleton("mail", forever, tag={"zone": zone})
        await gossip_network.run_for(5)
    assert sorted(story(gossip_network, "job")) == [
        f"{name} starts 'mail' with token N" for name in "ab"
    ]


@pytest.mark.long
async def test_a_flush_that_does_not_succeed_says_why(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, *_):
        seen = a.expiring("seen", ttl=60)
        gossip_network.isolate("a")
        seen.set("key", b"1")
        await seen.flush(timeout=0.1)
        with trio.move_on_after(0.1):
            await seen.flush()
        with pytest.raises(PeerUnreachableError):
            await seen.flush()
    assert story(gossip_network, "flush")[1::2] == [
        "a has flushed its expiring keys, unconfirmed by b, c",
        "a cancels the flush of its expiring keys",
        "a gets PeerUnreachableError from the flush of its expiring keys",
    ]


@pytest.mark.long
async def test_deletions_expiries_and_refused_writes_are_told(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        a.shared.set("flag", b"1")
        await gossip_network.run_for(1)
        a.shared.delete("flag")
        await gossip_network.run_for(1)
        a.expiring("codes", ttl=1).set("code", b"1")
        await gossip_network.run_for(3)
        with pytest.raises(LocalProtocolError):
            a.shared.set("large", bytes(100_000))
    told = story(gossip_network, "write", "copy")
    assert told[:6] == [
        "a sets the shared key 'flag'",
        "b receives the shared key 'flag' from a",
        "a deletes the shared key 'flag'",
        "b drops the shared key 'flag'",
        "a sets 'code' in the map 'codes'",
        "b receives 'code' in the map 'codes' from a",
    ]
    assert sorted(told[6:8]) == [f"{name} drops 'code' in the map 'codes'" for name in "ab"]
    assert told[-1] == "a has its write of the shared key 'large' refused"


@pytest.mark.long
async def test_each_end_of_a_call_is_told_without_the_message_of_its_error(gossip_network):
    lookup = Call("lookup", request=str, response=str, errors=[LookupError])
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("fail")
        async def fail(_):
            raise ValueError(SECRET)

        @b.answers(lookup)
        async def look_up(_):
            raise LookupError(SECRET)

        b.answers("hang")(forever)
        with pytest.raises(AnswerError):
            await a.ask("b", "fail")
        with pytest.raises(LookupError):
            await a.ask("b", lookup, "")
        with pytest.raises(QuestionRefusedError):
            await a.ask("b", "unknown")
        with pytest.raises(CallTimeoutError):
            await a.ask("b", "hang", timeout=1)
        with trio.move_on_after(1):
            await a.ask("b", "hang")
        await gossip_network.run_for(1)
    assert story(gossip_network, "call")[1::2] == [
        "a gets ValueError from 'fail' on b",
        "a gets the answer of 'lookup' on b",
        "a has its call of 'unknown' on b refused",
        "a times out waiting for 'hang' on b",
        "a cancels its call of 'hang' on b",
    ]
    handlers = story(gossip_network, "handler")
    assert "b raises ValueError in 'fail'" in handlers
    assert "b raises the declared error LookupError in 'lookup'" in handlers
    assert handlers[-1] == "b cancels 'hang': its caller has given up or is gone"
    assert SECRET.decode() not in reported_story(gossip_network)


@pytest.mark.long
async def test_a_killed_process_tells_nothing_more(gossip_network, nursery):
    async def call(member):
        with suppress(PeerUnreachableError):
            await member.ask("b", "hang")

    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers("hang")(forever)
        nursery.start_soon(call, a)
        await gossip_network.run_for(1)
        await gossip_network.crash("b")
        await gossip_network.run_for(1)
    assert story(gossip_network, "handler", "call", "fault")[1:] == [
        "b begins 'hang' for a",
        "b crash",
        "a loses its call of 'hang' on b: PeerUnreachableError",
    ]


@pytest.mark.long
async def test_the_calls_of_serf_are_told(gossip_network):
    async with gossip_network.clusters("a", "b", wire="serf") as (a, b):

        @b.answers("load")
        async def load(_):
            return b""

        await a.ask("b", "load")
    assert story(gossip_network, "call", "handler") == [
        "a calls 'load' on b",
        "b begins 'load' for a",
        "b answers 'load'",
        "a gets the answer of 'load'",
    ]


@pytest.mark.long
@pytest.mark.parametrize("gaps", [False, True])
async def test_a_gap_is_told_whether_or_not_the_subscription_yields_it(gossip_network, gaps):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("prices", limit=1, gaps=gaps):
            await gossip_network.run_for(1)
            a.publish("prices", SECRET)
            a.publish("prices", SECRET)
            await a.flush_topics()
    assert story(gossip_network, "publish", "gap", "flush") == [
        "a publishes on 'prices'",
        "a publishes on 'prices'",
        "a begins to flush its topics",
        "b may have missed messages of a on 'prices' (slow)",
        "a has flushed its topics",
    ]
    warnings = [text.partition(" may")[0] for text in story(gossip_network, "warning")]
    assert warnings == ([] if gaps else ["b logs: a subscription"])


@pytest.mark.long
@pytest.mark.parametrize("kind", [GossipNetwork, AsyncioNetwork])
@pytest.mark.parametrize("is_fenced", [False, True])
def test_a_job_is_told_as_it_starts_moves_and_runs_twice(kind, is_fenced):
    network = kind()

    async def mail():
        await forever(current_job().token if is_fenced else None)

    async def main():
        async with network.clusters("a", "b", "c") as members:
            members[0].add_singleton("mail", mail, sticky=True)
            await network.run_for(5)
            members[1].add_singleton("mail", mail, sticky=True)
            await network.run_for(5)
            with network.pause("a"):
                await network.run_for(30)
            await network.run_for(5)
            await network.crash("b")
            await network.run_for(5)

    network.run(main)
    rival = "a" if is_fenced else "a (which has not read its token)"
    assert story(network, "job") == [
        "a starts 'mail' with token N",
        f"b starts 'mail' with token N, while it still runs on {rival}",
        "a stops 'mail' before its end",
        "a starts 'mail' with token N: it has moved from b",
    ]


@pytest.mark.long
@NETWORKS
def test_the_error_of_a_job_is_told_and_logged_under_the_name_of_its_member(kind):
    network = kind()
    tokens = []

    async def job():
        tokens.append(current_job().token)
        if len(tokens) == 1:
            raise KeyError(SECRET)

    async def main():
        async with network.clusters("a") as (a,):
            await a.run_once("migrate", job)

    network.run(main)
    assert story(network, "job", "warning") == [
        "a starts 'migrate' with token N",
        "a logs: the once-only job 'migrate' raised an error; it will be tried again",
        "a raises KeyError in 'migrate'",
        "a starts 'migrate' with token N",
        "a finishes 'migrate'",
    ]
    assert f"with token {tokens[-1]}" in reported_story(network)


@pytest.mark.long
@NETWORKS
def test_warnings_are_told_and_logged_as_usual(kind, caplog):
    network = kind()

    async def main():
        async with network.clusters("a", "b", "c"):
            network.isolate("a")
            await network.run_for(3)

    with caplog.at_level(logging.INFO, "trio_gossip"):
        network.run(main)
    logged = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert len(logged) == 1
    assert story(network, "warning") == [f"a logs: {logged[0]}"]


@pytest.mark.long
async def test_changes_of_readiness_are_told_with_their_causes(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        await a.leave()
    assert story(gossip_network, "ready") == [
        "b is not ready: this member is joining its cluster",
        "b is ready",
        "a is not ready: this member is leaving",
    ]


async def test_long_keys_are_shortened_and_text_stays_on_its_line(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.shared.set(f"start/{'x' * 200}/end", b"")
        gossip_network.note("one\ntwo\x1b[2J")
        await trio.to_thread.run_sync(gossip_network.note, "from a thread")
    assert story(gossip_network, "write") == [
        f"a sets the shared key 'start/{'x' * 18}...{'x' * 20}/end'"
    ]
    assert story(gossip_network, "note") == [r"one\ntwo\x1b[2J", "from a thread"]
    with pytest.raises(TypeError, match="a note must be text, not bytes"):
        gossip_network.note(b"")


def play_everything(network):
    async def main():
        async with network.clusters("a", "b", "c") as (a, b, c):
            serve_visits(b)
            for member in (a, b, c):
                member.add_singleton("mail", forever)
            with c.subscribe("prices"), network.lossy(0.2):
                for _ in range(5):
                    await a.ask("b", "visit", SECRET)
                    a.publish("prices", b"")
                    a.shared.set("flag", b"")
                    await b.expiring("seen", ttl=60).flush()
                    await network.run_for(0.5)
                await network.crash("b")
                await network.run_for(3)

    network.run(main)
    return network.trace


@pytest.mark.long
@pytest.mark.parametrize("kind", [GossipNetwork, AsyncioNetwork])
def test_observing_changes_nothing_that_members_do(kind, monkeypatch):
    class NoNarrator:
        def __init__(self, *_):
            self.stop = self.tell_unshared_writes = lambda: None
            self.logged = lambda _: None

    observed = play_everything(kind(3))
    monkeypatch.setattr(processes, "Narrator", NoNarrator)
    unobserved = play_everything(kind(3))
    assert len(list(observed.lines())) > len(list(unobserved.lines())) == len(unobserved)
    assert observed.digest() == unobserved.digest()
    assert observed.diff(unobserved) == ""
    assert list(observed) == list(unobserved)


def test_the_story_keeps_its_place_among_records_that_are_dropped():
    trace = Trace(keep=2)
    for number in range(3):
        trace.add(0.0, "note", "", "", f"record {number}")
        trace.add_to_story(0.0, "note", "", f"story {number}")
    assert [line.split(maxsplit=2)[2] for line in trace.lines()] == [
        "record 1",
        "story 1",
        "record 2",
        "story 2",
    ]


async def test_braces_and_escapes_of_the_program_stay_text(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        gossip_network.note("{text} {\x1b\n\udce9")
        a.expiring("{map}", ttl=1).set("<key> {", b"")
    assert story(gossip_network, "note", "write") == [
        r"{text} {\x1b\n\udce9",
        "a sets '<key> {' in the map '{map}'",
    ]


@pytest.mark.parametrize("extra", [0, 1, 100_000])
def test_only_a_note_beyond_the_limit_loses_its_middle(gossip_network, extra):
    text = "<" + "x" * (TEXT_CHARACTERS - 2 + extra) + ">"
    gossip_network.note(text)
    half = "x" * (TEXT_CHARACTERS // 2 - 1)
    assert story(gossip_network, "note") == [f"<{half}...{half}>" if extra else text]


def write(time, key, member="a"):
    return Line(time, "write", member, "sets the shared key {key!r}", {"key": key})


def test_folding_keeps_the_first_lines_each_new_one_and_those_before_a_fault():
    before = [write(time, f"seen/{time}") for time in range(100)]
    before[50] = write(50, "flag")
    before[60] = write(60, "seen/60", "b")
    after = [write(101, "seen/101")]
    story = [*before, Line(100, "fault", "a", "crash"), *after]
    lines = [line.text for line in fold(story)]
    times = [line.split()[0].partition(".0")[0] for line in lines]
    first = map(str, range(FIRST_OF_SHAPE))
    last = map(str, range(100 - LAST_OF_CHAPTER, 102))
    assert times == [*first, "...", "50", "...", "60", "...", *last]
    assert lines[FIRST_OF_SHAPE].endswith("more of the same until 49.000000: 48 write")


def test_folding_tells_members_apart_whose_names_differ_by_a_number():
    calls = [Line(0, "call", "a", "calls {peer}", {"peer": "web-1"})] * 100
    calls[50] = Line(0, "call", "a", "calls {peer}", {"peer": "web-2"})
    assert sum(line.text.endswith("web-2") for line in fold(calls)) == 1


@pytest.mark.long
async def test_the_report_shows_the_end_of_a_long_story_and_then_the_packets(gossip_network):
    async with gossip_network.clusters("a", "b"):
        for _ in range(STORY_LINES):
            gossip_network.lossy(0.1).end()
        gossip_network.note("the last word")
    report = failure_report(gossip_network, "test_it.py::test_it").splitlines()
    assert report[3] == "the end of the story (trace.lines() has more):"
    shown = report[4 : 4 + STORY_LINES]
    assert shown[-3].endswith("the last word")
    assert not any(line.split()[1] in PACKETS for line in shown)
    assert report[4 + STORY_LINES] == "the last 10 non-packet records:"


@pytest.mark.long
@NETWORKS
def test_an_unread_message_is_an_event_only_at_members_without_a_program(kind):
    network = kind()

    async def program(name):
        async with open_member(name, join=["a"]):
            await forever()

    async def main():
        async with (
            network.clusters("a", "b") as (a, _),
            open_member("c", join=["a"]),
            network.programs(program, "d"),
        ):
            await network.wait_agreed()
            for name in "bcd":
                a.send(name, b"hello")
            await network.run_for(3)  # a member that has just started keeps it for a while

    network.run(main)
    lines = list(network.trace.lines())
    assert {line.split()[2] for line in lines if "MessageReceived" in line} == {"b"}
    assert {line.split()[2] for line in lines if "drops a message" in line} == set("bcd")
