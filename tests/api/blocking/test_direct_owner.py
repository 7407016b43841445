"""From threads, ``ask_owner`` makes its first attempt without a task, and routes as on trio."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.drivers import driver_of
from tests.process.forked import Forked
from tests.runtime.rpc.owners import TYPED, counter, key_of
from trio_gossip import (
    AnswerError,
    CallTimeoutError,
    PeerUnreachableError,
    QuestionRefusedError,
    open_member,
    start_member,
)
from trio_gossip._api.blocking.bridge import ThreadBridge
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.rpc import owner

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
PATIENCE = 30


@pytest.fixture
def members():
    with start_member("a", HERE) as a, start_member("b", HERE, join=[a.local.address]) as b:
        a.within(PATIENCE).wait_member("b")
        for member in (a, b):
            member.within(PATIENCE).wait_ready()
            name = member.local.name
            member.answers("who")(lambda _, name=name: name.encode())
            member.answers_json("json")(lambda _, name=name: name)
            member.answers(TYPED)(lambda _, name=name: name)
        yield a, b


@pytest.fixture
def key(members):
    return key_of(members[0], "a", "b")


def hold(member, cause="a test says so"):
    member._thread.call(driver_of(member).features.readiness.set, Hold.EXPIRING, cause)


release = partial(hold, cause=None)


def servers(member, key):
    """Return who responds to each kind of call."""
    return {
        member.ask_owner(key, "who", timeout=PATIENCE).decode(),
        member.ask_owner_json(key, "json", 0),
        member.ask_owner(key, TYPED, 0),
    }


@pytest.mark.long
def test_an_answered_call_needs_no_task(members, key, monkeypatch):
    with monkeypatch.context() as patch:
        patch.delattr(ThreadBridge, "spawn")
        assert [servers(member, key) for member in members] == [{"a"}, {"a"}]


def test_an_answered_call_needs_no_task_on_asyncio(monkeypatch):
    async def who(_):
        return "a"

    async def main():
        async with asyncio.timeout(PATIENCE), open_member("a", HERE) as a:
            await a.wait_ready()
            a.answers(TYPED)(who)
            with monkeypatch.context() as patch:
                patch.delattr(ThreadBridge, "spawn")
                assert await a.ask_owner("key", TYPED, 0) == "a"

    asyncio.run(main())


@pytest.mark.long
def test_an_owner_that_is_catching_up_is_asked_once_and_passed_over(members, key):
    a, b = members
    hold(a)
    assert servers(a, key) == servers(b, key) == {"b"}
    assert counter(a, "asked_not_ready") == 6
    assert b.ask("a", "who") == b"a"
    release(a)
    assert servers(b, key) == {"a"}


@pytest.mark.long
def test_a_call_waits_while_all_owners_are_catching_up(members, key):
    a, b = members
    hold(a)
    hold(b)
    with pytest.raises(CallTimeoutError):
        b.ask_owner(key, "who", timeout=0.05)
    refused = counter(b, "asked_not_ready")
    with ThreadPoolExecutor() as pool:
        call = pool.submit(b.ask_owner, key, "who", timeout=PATIENCE)
        while counter(b, "asked_not_ready") < refused + 2 and not call.done():
            b.ping("a")
        release(a)
        assert call.result() == b"a"


@pytest.mark.long
def test_a_timeout_between_attempts_counts_once_for_the_name(members, key, monkeypatch):
    a, b = members
    outcomes = []
    tally = driver_of(b).features.rpc_client.tally
    monkeypatch.setattr(
        type(tally), "record", lambda own, *call, **_: outcomes.append((own, *call[:2]))
    )
    hold(a)
    hold(b)
    with pytest.raises(CallTimeoutError):
        b.ask_owner(key, "who", timeout=0.1)
    assert outcomes.count((tally, "who", "timed_out")) == 1


@pytest.mark.long
def test_an_owner_without_the_handler_is_passed_over_but_not_one_whose_handler_raises(members, key):
    a, b = members
    b.answers("only b")(lambda _: b"b")
    assert a.ask_owner(key, "only b") == b"b"
    a.answers("divide")(lambda _: 1 / 0)
    b.answers("divide")(lambda _: b"b")
    with pytest.raises(AnswerError, match="ZeroDivisionError"):
        b.ask_owner(key, "divide")
    assert counter(a, "asked_raised") == 1


@pytest.mark.long
def test_a_slow_or_busy_owner_keeps_its_key(members, key):
    a, b = members
    started, finish = threading.Event(), threading.Event()

    @a.answers("slow", limit=1)
    def slow(_):
        started.set()
        finish.wait(PATIENCE)

    b.answers("slow")(lambda _: b"b")
    try:
        with pytest.raises(CallTimeoutError):
            b.ask_owner(key, "slow", again=True, timeout=0.5)
        assert started.wait(PATIENCE)
        with pytest.raises(QuestionRefusedError, match="a: busy"):
            b.ask_owner(key, "slow")
    finally:
        finish.set()


@pytest.mark.long
def test_a_leaving_owner_finishes_its_call_and_is_passed_over_for_new_ones(members, key):
    a, b = members
    started, finish = threading.Event(), threading.Event()

    @a.answers("slow")
    def slow(_):
        started.set()
        finish.wait(PATIENCE)
        return b"a"

    a.answers("only a")(lambda _: b"a")
    with ThreadPoolExecutor() as pool:
        try:
            call = pool.submit(b.ask_owner, key, "slow", timeout=PATIENCE)
            assert started.wait(PATIENCE)
            leaving = a._thread.start_leaving(None)
            while b.ask_owner(key, "who", timeout=PATIENCE) == b"a":
                assert not leaving.future.done()
            assert servers(a, key) == servers(b, key) == {"b"}
            with pytest.raises(QuestionRefusedError) as refused:
                b.ask_owner(key, "only a", timeout=PATIENCE)
            assert refused.value.reason == "leaving"
            assert a.ask_owner(key, "only a", timeout=PATIENCE) == b"a"  # as the last resort
        finally:
            finish.set()
        assert call.result() == b"a"
        leaving.future.result(PATIENCE)


IMPORTS = """
import os, sys
from trio_gossip import start_member
"""

DYING_OWNER = """
with start_member("a", "127.0.0.1:0", join=[sys.argv[1]]) as a:
    a.answers("work")(lambda _: os._exit(0))
    a.wait_ready()
    print("ready", flush=True)
    sys.stdin.read()
"""


@pytest.mark.long
@pytest.mark.parametrize("again", [False, True])
def test_a_call_whose_owner_dies_is_repeated_only_if_that_is_allowed(again, monkeypatch):
    monkeypatch.setattr(owner, "MOVE_SECONDS", PATIENCE)  # however long the detection takes
    served = []
    with start_member("b", HERE) as b:
        b.answers("work")(lambda question: served.append(question.payload))
        with Forked(IMPORTS, DYING_OWNER, str(b.local.address)) as a:
            assert a.stdout.readline().strip() == "ready"
            b.within(PATIENCE).wait_member("a")
            key = key_of(b, "a", "b")
            ask = partial(b.ask_owner, key, "work", again=again, timeout=PATIENCE)
            if again:
                ask(b"started")
            else:
                with pytest.raises(PeerUnreachableError):
                    ask(b"started")
            assert a.wait(PATIENCE) == 0
        ask(b"unsent")  # a call that no owner has received may always move on
    assert served == ([b"started", b"unsent"] if again else [b"unsent"])


@pytest.mark.long
def test_a_timeout_of_the_first_attempt_counts_once_for_the_name(members, key, monkeypatch):
    a, b = members
    finish = threading.Event()
    a.answers("slow")(lambda _: finish.wait(PATIENCE) and b"")
    outcomes = []
    tally = driver_of(b).features.rpc_client.tally
    monkeypatch.setattr(
        type(tally), "record", lambda own, *call, **_: outcomes.append((own, *call[:2]))
    )
    try:
        with pytest.raises(CallTimeoutError):
            b.ask_owner(key, "slow", timeout=0.1)
    finally:
        finish.set()
    assert [outcome for own, _, outcome in outcomes if own is tally] == ["timed_out"]


@pytest.mark.long
def test_a_mistake_raises_as_on_trio(members):
    a, _ = members
    with pytest.raises(TypeError, match="key must be text"):
        a.ask_owner(7, "who")
    with pytest.raises(TypeError, match="must be bytes"):
        a.ask_owner("key", "who", "text")
    with pytest.raises(QuestionRefusedError, match="the key has no owner"):
        a.ask_owner("key", "who", tag="nobody")
