"""A typed program with planted mistakes. Type checkers must reject exactly the marked lines."""

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, assert_type

from trio_gossip import (
    BlockingCluster,
    Call,
    Cluster,
    Gap,
    SharedValue,
    StreamCall,
    Topic,
    TypedMessage,
)


@dataclass
class Move:
    word: str


@dataclass
class Board:
    words: list[str]


MOVE = Call("move", Move, Board, errors=[KeyError])
FIND = Call("find", None, list[Move] | None)
WORDS = StreamCall("words", Board, str)
MOVES = Topic("moves/{room}", Move)
BETA = SharedValue("flag/beta", bool, default=False)
BEST = SharedValue("best", Move)


async def takes_a_board(request: Board) -> Board:
    return request


async def returns_a_move(request: Move) -> Move:
    return request


async def play(request: Move) -> Board:
    return Board([request.word])


def play_in_thread(request: Move) -> Board:
    return Board([request.word])


async def with_tasks(cluster: Cluster[Any], move: Move) -> None:
    cluster.answers(MOVE)(play)
    cluster.answers(MOVE)(takes_a_board)  # mistake
    cluster.answers(MOVE)(returns_a_move)  # mistake
    cluster.answers(MOVE)(play_in_thread)  # mistake
    board = assert_type(await cluster.ask_owner("room", MOVE, move, timeout=5), Board)
    assert_type(await cluster.ask("b", FIND, None), list[Move] | None)
    await cluster.ask("b", MOVE, board)  # mistake
    await cluster.ask_any("role=game", MOVE, b"cat")  # mistake
    await cluster.ask_owner("room", MOVE)  # mistake
    print(board.word)  # mistake
    async with cluster.ask_all("role=game", MOVE, move) as replies:
        async for reply in replies:
            assert_type(reply, tuple[str, Board])
    cluster.ask_all("role=game", MOVE, "cat")  # mistake
    cluster.publish(MOVES.of(room="a"), move)
    cluster.publish(MOVES.of(room="a"), board)  # mistake
    async for message in cluster.subscribe(MOVES.of(room="a")):
        print(message.value.words)  # mistake
    assert_type(await anext(cluster.subscribe(MOVES, gaps=True)), TypedMessage[Move] | Gap)
    assert_type(cluster.shared.get(BETA), bool)
    cluster.shared.set(BETA, "yes")  # mistake
    print(cluster.shared.get(BEST).word)  # mistake


def with_threads(cluster: BlockingCluster, move: Move) -> None:
    cluster.answers(MOVE)(play_in_thread)
    cluster.answers(MOVE)(play)  # mistake
    board = assert_type(cluster.ask_any("role=game", MOVE, move), Board)
    cluster.ask("b", MOVE, board)  # mistake
    with cluster.ask_all("role=game", MOVE, move) as replies:
        assert_type(list(replies), list[tuple[str, Board]])
    cluster.publish(MOVES, board)  # mistake
    assert_type(next(cluster.subscribe(MOVES)).value, Move)
    assert_type(next(cluster.shared.changes(BEST)).value, Move | None)
    cluster.shared.set(BEST, board)  # mistake


async def words(request: Board) -> AsyncIterator[str]:
    yield request.words[0]


async def boards(request: Board) -> AsyncIterator[Board]:
    yield request


def words_in_thread(request: Board) -> Iterator[str]:
    yield from request.words


async def with_streams(cluster: Cluster[Any], blocking: BlockingCluster, board: Board) -> None:
    cluster.answers(WORDS)(words)
    cluster.answers(WORDS)(boards)  # mistake
    cluster.answers(WORDS)(words_in_thread)  # mistake
    blocking.answers(WORDS)(words_in_thread)
    blocking.answers(WORDS)(words)  # mistake
    async with cluster.stream_any("role=game", WORDS, board, wait=True) as items:
        assert_type(await anext(items), str)
    with blocking.stream_owner("room", WORDS, board) as texts, blocking.stream("b", "raw") as raw:
        assert_type((next(texts), next(raw)), tuple[str, bytes])
    cluster.stream("b", WORDS, "cat")  # mistake
    cluster.stream("b", WORDS, board, wait=True)  # mistake
    blocking.stream("b", FIND, None)  # mistake
    await cluster.ask("b", WORDS, board)  # mistake


def best_move(cluster: Cluster[Any]) -> Move | None:
    is_beta: bool | None = cluster.shared.get(BETA)
    return cluster.shared.get(BEST) if is_beta else None


async def board_or_none(cluster: Cluster[Any], move: Move) -> Board | None:
    return await cluster.ask("b", MOVE, move)


async def as_arguments(cluster: Cluster[Any], move: Move) -> None:
    print(await cluster.ask_owner("room", MOVE, move), cluster.shared.get(BEST))
    print(cluster.shared.items(BEST), await anext(cluster.subscribe(MOVES)))


async def with_expiry(cluster: Cluster[Any], blocking: BlockingCluster, move: Move) -> None:
    moves, in_thread = cluster.expiring("moves", ttl=60), blocking.expiring("moves", ttl=60)
    moves.set(BEST, move, ttl=timedelta(seconds=5))
    assert_type(moves.get(BEST), Move | None)
    assert_type(moves.time_left(BEST), float | None)
    assert_type((await anext(moves.changes())).value, bytes | None)
    assert_type(next(in_thread.changes(BETA)).value, bool)
    assert_type(in_thread.get_text("key", 0), str | int)
    await moves.flush()
    await in_thread.flush()  # mistake
    moves.set(BETA, move)  # mistake
    in_thread.set_json("key", 1, ttl="5")  # mistake
    cluster.expiring("moves")  # mistake
    cluster.shared.set_json("key", 1, ttl=5)  # mistake
