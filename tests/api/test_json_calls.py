"""Calls with JSON values, the details of a remote error, and calls to the owner of a key."""

import asyncio
import pickle
import random
from collections import Counter

import pytest
import trio

from trio_gossip import (
    AnswerError,
    PeerUnreachableError,
    QuestionRefusedError,
    open_member,
    start_member,
)

VALUE = {"name": "Zoë", "sizes": [1, 2.5, None, True]}
HERE = "127.0.0.1:0"
WORKER = {"role": "worker"}


class NotFoundError(Exception):
    pass


async def echo(value):
    return value


def key_of(cluster, owner):
    return next(key for key in map(str, range(999)) if cluster.owners(key)[0].name == owner)


def answer_with_own_name(cluster, limit=100):
    @cluster.answers_json("who", limit=limit)
    async def who(seconds):
        await trio.sleep(seconds or 0)
        return cluster.local.name


async def test_every_kind_of_call_exchanges_json(gossip_network):
    async with gossip_network.clusters("a", "b", "c", tags=WORKER) as (a, b, c):
        assert a.answers_json("echo")(echo) is b.answers_json("echo")(echo) is echo

        @c.answers("echo")
        async def not_json(question):
            return b"\xff"

        assert await a.ask_json("b", "echo", VALUE) == VALUE
        assert await a.ask_json("b", "echo") is None
        assert await a.ask("b", "echo") == b"null"
        assert await a.ask_owner_json(key_of(a, "b"), "echo", VALUE) == VALUE
        async with a.ask_all_json("role", "echo", VALUE) as replies:
            assert dict([each async for each in replies]) == {"a": VALUE, "b": VALUE}
        assert [(name, type(why)) for name, why in replies.missing.items()] == [("c", AnswerError)]
        with pytest.raises(AnswerError, match="the response is not JSON"):
            await a.ask_json("c", "echo")
        c.update_tags({"role": None})
        assert await c.ask_any_json("role", "echo", VALUE, wait=True) == VALUE


async def test_invalid_json_fails_only_its_own_call(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers_json("set")
        async def to_set(value):
            return set(value) if value else "empty"

        for value, error in ((b"bytes", TypeError), (float("nan"), ValueError)):
            with pytest.raises(error):
                await a.ask_json("b", "set", value)
        for payload, kind in ((b"[1]", "TypeError"), (b"{", "JSONDecodeError")):
            with pytest.raises(AnswerError) as caught:
                await a.ask("b", "set", payload)
            assert caught.value.remote_type == kind
        assert await a.ask_json("b", "set", []) == "empty"


@pytest.mark.parametrize("message", ["", "user: 7\nsecond line", "ü" * 1000])
async def test_an_answer_error_carries_the_remote_type_and_message(gossip_network, message):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers_json("fail")
        async def fail(value):
            raise NotFoundError(value)

        with pytest.raises(AnswerError, match=r"^b: .*NotFoundError") as caught:
            await a.ask_json("b", "fail", message)
        error = pickle.loads(pickle.dumps(caught.value))
        assert (error.remote_type, error.remote_message) == ("NotFoundError", message)


async def test_ask_owner_fails_over_from_a_draining_owner_but_not_a_busy_owner(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as clusters, trio.open_nursery() as nursery:
        a, b, _ = clusters
        for each in clusters:
            answer_with_own_name(each, limit=1)
        key = key_of(a, "b")
        next_owner = a.owners(key, 2)[1].name
        nursery.start_soon(a.ask_owner_json, key, "who", 3)
        await gossip_network.run_for(1)
        with pytest.raises(QuestionRefusedError, match="b: busy"):
            await a.ask_owner_json(key, "who")
        nursery.start_soon(b.leave)
        await gossip_network.run_for(1)
        assert a.owners(key)[0].name == "b"
        assert [await each.ask_owner_json(key, "who") for each in clusters] == [next_owner] * 3


async def test_ask_owner_fails_over_from_a_dead_owner_unless_the_call_may_have_run(gossip_network):
    async def crash_soon(name):
        await trio.sleep(1)
        await gossip_network.crash(name)

    async with gossip_network.clusters(*"abcd") as clusters, trio.open_nursery() as nursery:
        for each in clusters:
            answer_with_own_name(each)
        a = clusters[0]
        key = key_of(a, "d")
        await gossip_network.crash("d")
        assert await a.ask_owner_json(key, "who") != "d"
        nursery.start_soon(crash_soon, "c")
        with pytest.raises(PeerUnreachableError):
            await a.ask_owner_json(key_of(a, "c"), "who", 2)
        nursery.start_soon(crash_soon, "b")
        assert await a.ask_owner_json(key_of(a, "b"), "who", 2, again=True) == "a"
        with pytest.raises(QuestionRefusedError, match="no owner"):
            await a.ask_owner("key", "who", tag="role")
        with pytest.raises(TypeError, match="key must be text"):
            await a.ask_owner(7, "who")


@pytest.mark.long
@pytest.mark.history(2)
async def test_calls_to_owners_survive_a_rolling_update(gossip_network, gossip_seed):
    rng, runs, done = random.Random(gossip_seed), Counter(), []

    async def work(number):
        runs[number] += 1
        await trio.sleep(rng.uniform(0, 0.3))

    async def worker(name, stop):
        async with gossip_network.cluster(name, join="web", tags=WORKER) as cluster:
            cluster.answers_json("work")(work)
            await stop.wait()
            await cluster.leave()

    async def call(web, number):
        await web.ask_owner_json(str(number), "work", number, tag="role")
        done.append(number)

    async with gossip_network.clusters("web") as (web,), trio.open_nursery() as workers:
        stops = [trio.Event() for _ in range(6)]
        for number in range(3):
            workers.start_soon(worker, f"w{number}", stops[number])
        await gossip_network.run_for(2)
        async with trio.open_nursery() as calls:
            for number in range(300):
                calls.start_soon(call, web, number)
                if number % 100 == 20:
                    stops[number // 100].set()
                if number % 100 == 70:
                    workers.start_soon(worker, f"w{3 + number // 100}", stops[3 + number // 100])
                await trio.sleep(rng.uniform(0, 0.04))
        workers.cancel_scope.cancel()
    assert runs == Counter(done) == Counter(range(300))


@pytest.mark.sockets
def test_json_calls_work_in_threads():
    with start_member("a", HERE, tags=WORKER) as a:
        a.answers_json("echo")(lambda value: value)
        with pytest.raises(TypeError, match="must be a plain function"):
            a.answers_json("async")(echo)
        assert a.ask_json("a", "echo", VALUE) == a.within(60).ask_any_json("role", "echo", VALUE)
        assert a.ask_owner_json("key", "echo", VALUE) == VALUE
        with a.ask_all_json("role", "echo", VALUE) as replies:
            assert (list(replies), replies.missing) == ([("a", VALUE)], {})


@pytest.mark.sockets
def test_json_calls_work_on_asyncio():
    async def main():
        async with open_member("a", HERE, tags=WORKER) as a:
            a.answers_json("echo")(echo)
            assert await a.ask_json("a", "echo", VALUE) == VALUE
            assert await a.ask_any_json("role", "echo", VALUE) == VALUE
            assert await a.ask_owner_json("key", "echo", VALUE) == VALUE
            async with a.ask_all_json("role", "echo", VALUE) as replies:
                assert [each async for each in replies] == [("a", VALUE)]

    asyncio.run(main())
