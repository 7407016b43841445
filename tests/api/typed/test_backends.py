"""Typed calls, topics and keys between two members, on trio, asyncio and threads."""

import asyncio
import threading

import pytest
import trio

from tests.api.typed.backends import TAG, get, play, play_async, run
from tests.api.typed.game import (
    A_PRIZE,
    BETA,
    CRASHING,
    GOOD,
    ILLEGAL,
    MOVE,
    MOVES,
    PRIZE,
    Board,
    IllegalMoveError,
    Move,
)
from tests.drivers import driver_of
from trio_gossip import (
    AnswerError,
    Call,
    CallTimeoutError,
    Gap,
    LocalProtocolError,
    TypedMessage,
    current_caller,
)

__all__ = ["run"]  # a fixture


async def read(items):
    return next(items) if IS_BLOCKING else await anext(items)


async def ask_all(member, *args, **options):
    block = member.ask_all(TAG, *args, **options)
    if IS_BLOCKING:
        with block as replies:
            return list(replies), replies.missing
    async with block as replies:
        return [each async for each in replies], replies.missing


IS_BLOCKING = False


def asks_of(member):
    return [
        lambda *args, **options: member.ask("b", *args, **options),
        lambda *args, **options: member.ask_any(TAG, *args, **options),
        lambda *args, **options: member.ask_owner("room", *args, tag=TAG, **options),
    ]


@pytest.mark.long
def test_every_kind_of_call_returns_a_model_and_shows_its_caller(run):
    async def scene(a, b):
        for ask in asks_of(a):
            assert await get(ask(MOVE, GOOD)) == Board(["cat"], "a")
            assert await get(ask(MOVE, GOOD, timeout=60)) == Board(["cat"], "a")
        assert await ask_all(b, MOVE, GOOD) == ([("b", Board(["cat"], "b"))], {})
        with pytest.raises(LocalProtocolError, match="inside a handler"):
            current_caller()

    run(scene)


@pytest.mark.long
def test_a_declared_error_is_an_outcome_and_any_other_a_fault(run, caplog):
    async def scene(a, b):
        for ask in asks_of(a) * 4:
            with pytest.raises(IllegalMoveError) as caught:
                await get(ask(MOVE, ILLEGAL))
            assert caught.value == IllegalMoveError(ILLEGAL, ["try: another"])
        assert await ask_all(a, MOVE, ILLEGAL) == ([], {"b": caught.value})
        with pytest.raises(AnswerError, match=r"^b: IllegalMoveError: \(Move") as untyped:
            await get(a.ask_json("b", "move", {"word": ILLEGAL.word}))
        assert untyped.value.remote_type == "IllegalMoveError"
        counters = {*a.statistics().engine.counters, *b.statistics().engine.counters}
        assert not {"ask_raised", "asked_raised"} & counters
        assert "raised" not in caplog.text
        with pytest.raises(AnswerError, match="ZeroDivisionError"):
            await get(a.ask("b", MOVE, CRASHING))
        assert b.statistics().engine.counters["asked_raised"] == 1

    run(scene)


@pytest.mark.long
def test_typed_and_json_code_call_each_other_and_misfits_are_named(run):
    async def scene(a, _):
        board = {"words": ["a"], "caller": "a"}
        assert await get(a.ask_json("b", "move", {"word": "a", "new": 1})) == board
        with pytest.raises(AnswerError, match="request of the call 'move' does not fit: word"):
            await get(a.ask_json("b", "move", {"word": 3}))
        other = Call("move", Move, Move)
        with pytest.raises(AnswerError, match="response of the call 'move' does not fit: word"):
            await get(a.ask("b", other, GOOD))
        replies, missing = await ask_all(a, other, GOOD)
        assert (replies, type(missing["b"])) == ([], AnswerError)
        with pytest.raises(AnswerError, match="IllegalMoveError"):
            await get(a.ask("b", other, ILLEGAL))
        with pytest.raises(TypeError, match="must be Move, not str"):
            await get(a.ask("b", MOVE, "cat"))

    run(scene)


@pytest.mark.long
def test_every_kind_of_call_takes_a_timeout(run):
    wait, release = Call("wait", None, None), threading.Event()

    async def hang(_):
        await (trio.Event() if trio.lowlevel.in_trio_task() else asyncio.Event()).wait()

    async def scene(a, b):
        b.answers(wait)((lambda _: release.wait() and None) if IS_BLOCKING else hang)
        for ask in [*asks_of(a), lambda name, **options: a.ask_json("b", "wait", **options)]:
            for name in (wait, "wait"):
                with pytest.raises(TimeoutError, match=r"'wait' did not end within 0\.05 s"):
                    await get(ask(name, timeout=0.05))
            with pytest.raises(TypeError, match="number of seconds"):
                await get(ask(wait, timeout="5"))
        replies, missing = await ask_all(a, wait, None, timeout=0.05)
        assert (replies, type(missing["b"])) == ([], CallTimeoutError)
        release.set()

    run(scene)


@pytest.mark.long
def test_a_wrong_handler_is_refused_when_it_is_registered(run):
    async def two(_self, _request):
        pass

    async def scene(a, _):
        with pytest.raises(TypeError, match=r"must be (an async|a plain) function"):
            a.answers(MOVE)(play_async if IS_BLOCKING else play)
        with pytest.raises(TypeError, match="one argument"):
            a.answers(MOVE)((lambda: None) if IS_BLOCKING else two)

    run(scene)


@pytest.mark.long
def test_a_handler_needs_no_name(run):
    class Decorated:
        def __get__(self, instance, owner):  # as a decorator for methods has
            return self

        def __call__(self, request):
            return play(request) if IS_BLOCKING else play_async(request)

    async def scene(a, b):
        a.answers(MOVE)(Decorated())
        assert (await get(b.ask("a", MOVE, GOOD))).words == [GOOD.word]

    run(scene)


@pytest.mark.long
def test_the_json_methods_refuse_a_declaration(run):
    async def ask_all_json(a):
        async with a.ask_all_json(TAG, MOVE, GOOD):
            pass

    async def scene(a, _):
        mistakes = {
            "answers": lambda: a.answers_json(MOVE),
            "ask": lambda: a.ask_json("b", MOVE, GOOD),
            "ask_any": lambda: a.ask_any_json(TAG, MOVE, GOOD),
            "ask_owner": lambda: a.ask_owner_json("room", MOVE, GOOD),
            "ask_all": lambda: ask_all_json(a),
            "publish": lambda: a.publish_json(MOVES.of(room=1), GOOD),
        }
        for name, mistake in mistakes.items():
            with pytest.raises(TypeError, match=rf"^{name}_json takes a name.*: use {name}$"):
                await get(mistake())
        for mistake in (lambda: a.shared.get_json(BETA), lambda: a.shared.set_json(BETA, True)):
            with pytest.raises(TypeError, match="key must be text, not SharedValue"):
                mistake()

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize("gaps", [False, True])
def test_a_bad_message_is_a_gap_and_the_subscription_goes_on(run, gaps, caplog):
    async def scene(a, b):
        with b.subscribe(MOVES.of(room=1), gaps=gaps) as moves:
            moves.add(MOVES.of(room=2))
            a.publish_json("moves/1", {"wort": "a"})
            a.publish(MOVES.of(room=2), GOOD)
            if gaps:
                assert (gap := await read(moves)) == Gap("a", "invalid")
                assert "'moves/1' does not fit: word" in gap.detail
            assert await read(moves) == TypedMessage("moves/2", "a", GOOD)
            assert b.statistics().engine.counters["topic_gap"] == 1
            for room in range(3, 99):
                moves.add(MOVES.of(room=room))
                moves.discard(MOVES.of(room=room))
            assert len(moves._topics) <= 3
        with pytest.raises(TypeError, match=r"use \.of\(room=\.\.\.\)"):
            a.publish(MOVES, GOOD)
        with pytest.raises(TypeError, match="only others of them"):
            a.subscribe(MOVES.of(room=1), "news")

    run(scene)
    assert "'moves/1' does not fit: word" in caplog.text


@pytest.mark.long
def test_shared_values_have_a_type_and_a_default(run):
    async def scene(a, b):
        key = PRIZE.of(room="x")
        assert (b.shared.get(BETA), b.shared.get(key), b.shared.items()) == (False, None, [])
        with b.shared.changes(PRIZE) as changes:
            a.shared.set("prize/x/second", b"other")
            a.shared.set(key, A_PRIZE)
            change = await read(changes)
            assert (change.key, change.value) == ("prize/x/first", A_PRIZE)
            assert [each.value for each in b.shared.items(PRIZE)] == [b.shared.get(key)]
            assert a.shared.delete(key)
            assert (await read(changes)).value is None
        a.shared.set(BETA, True)
        assert a.shared.get_json("flag/beta") is a.shared.get(BETA) is True
        a.shared.set_json("flag/beta", [])
        with pytest.raises(ValueError, match="key 'flag/beta' does not fit"):
            a.shared.get(BETA)

    run(scene)


async def test_declared_errors_do_not_make_a_member_avoided(gossip_network):
    async with gossip_network.clusters("a", tags={"is": "b"}) as (a,):
        a.answers(MOVE)(play_async)
        for move, is_avoided in ((ILLEGAL, False), (CRASHING, True)):
            for _ in range(3):
                with pytest.raises((IllegalMoveError, AnswerError)):
                    await a.ask_any(TAG, MOVE, move)
            outliers = driver_of(a).features.rpc_client.outliers
            assert outliers.is_avoided("a", "move", trio.current_time()) == is_avoided
