"""The declarations of a word game, with each kind of model and of error."""

import enum
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import attrs
from pydantic import BaseModel

from trio_gossip import Call, SharedValue, Topic

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


class Colour(enum.Enum):
    RED = "red"


class Move(BaseModel):
    word: str
    at: datetime = NOON


@dataclass
class Board:
    words: list[str]
    caller: str = ""


@attrs.define
class Prize:
    id: UUID
    amount: Decimal
    colour: Colour
    moves: dict[str, Move] = attrs.field(factory=dict)


@dataclass
class IllegalMoveError(Exception):
    move: Move
    hints: list[str] = field(default_factory=list)


MOVE = Call("move", Move, Board, errors=[IllegalMoveError])
MOVES = Topic("moves/{room}", Move)
BETA = SharedValue("flag/beta", bool, default=False)
PRIZE = SharedValue("prize/{room}/first", Prize)

GOOD, ILLEGAL, CRASHING = Move(word="cat"), Move(word="x: y."), Move(word="")
A_PRIZE = Prize(UUID(int=1), Decimal("0.10"), Colour.RED, {"best": GOOD})
