import asyncio
from dataclasses import dataclass

from trio_gossip import Call, current_caller, open_member


@dataclass
class Move:
    room: str
    square: int


@dataclass
class Board:
    taken: dict[int, str]


@dataclass
class SquareTakenError(Exception):
    by: str


MOVE = Call("move", Move, Board, errors=[SquareTakenError])


async def main():
    async with (
        open_member("game", "127.0.0.1:0", tags={"role": "game"}) as game,
        open_member("web", "127.0.0.1:0", join=[game.local.address]) as web,
    ):
        boards: dict[str, Board] = {}

        @game.answers(MOVE)
        async def play(move: Move) -> Board:
            board = boards.setdefault(move.room, Board({}))
            if move.square in board.taken:
                raise SquareTakenError(by=board.taken[move.square])
            board.taken[move.square] = current_caller()
            return board

        for move in (Move("lobby", 4), Move("lobby", 4)):
            try:
                board = await web.ask_owner(move.room, MOVE, move, tag="role=game", timeout=5)
                print(board)
            except SquareTakenError as error:
                print("taken by", error.by)


asyncio.run(main())  # or trio.run(main)
