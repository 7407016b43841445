"""A value is sent only if its receiver can read it, and gets the classes that were sent."""

import enum
from dataclasses import dataclass
from datetime import datetime
from math import inf, nan
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar

import attrs
import pytest
from pydantic import AfterValidator, BaseModel, Field, PositiveInt, RootModel, computed_field
from typing_extensions import TypeAliasType, TypedDict

from tests.api.typed.game import NOON
from trio_gossip import SharedValue, Topic
from trio_gossip._api.typed.conversion import Codec

T = TypeVar("T")


class Plan(enum.Enum):
    FREE = 1


class Size(enum.StrEnum):
    BIG = "big"


@dataclass
class Settings:
    mode: Literal["on", "off"]


@dataclass(frozen=True)
class Deposit:
    amount: float


@dataclass(frozen=True)
class Withdraw:
    amount: float


@dataclass(frozen=True)
class Tip(Deposit):
    pass


Change = TypeAliasType("Change", Deposit | Withdraw)


class Start(BaseModel):
    id: int


class Stop(BaseModel):
    id: int


class Pause(BaseModel):
    kind: Literal["pause"] = "pause"


class Resume(BaseModel):
    kind: Literal["resume"] = "resume"


class Step(BaseModel):
    action: Start | Stop


@dataclass
class Box(Generic[T]):
    content: T


class Entry(TypedDict):
    count: int
    change: Deposit | Withdraw


class Pair(NamedTuple):
    change: Deposit | Withdraw


@attrs.define
class Limit:
    most: float | None


@dataclass(eq=False)
class Mixed:
    either: Deposit | Tip | datetime | str
    base: Deposit
    anything: Any


class Partly(BaseModel):
    id: int | str
    hidden: Start | Stop = Field(Start(id=0), exclude=True)
    most: float | None = Field(None, exclude=True)
    least: float | None = None

    @computed_field
    def twice(self) -> float:
        return inf


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (PositiveInt, 0, "greater than 0"),
        (Settings, Settings("onn"), "mode"),
        (dict[Plan, int], {Plan.FREE: 1}, "key"),
    ],
)
async def test_an_unreadable_value_fails_where_it_is_sent(gossip_network, kind, value, text):
    async with gossip_network.clusters("a") as (a,):
        with pytest.raises(TypeError, match=text):
            a.shared.set(SharedValue("it", kind), value)
        assert a.shared.items() == []
        with pytest.raises(TypeError, match=text):
            a.publish(Topic("it", kind), value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Deposit | Withdraw, Withdraw(5)),
        (Deposit | Tip, Tip(5)),
        (Start | Stop | None, Stop(id=1)),
        (Step, Step(action=Stop(id=1))),
        (RootModel[Start | Stop], RootModel[Start | Stop](Stop(id=1))),
        (list[Deposit] | list[Withdraw], [Withdraw(5)]),
        (dict[str, list[Change]], {"a": [Deposit(5), Withdraw(5)]}),
        (frozenset[Change], frozenset([Deposit(4), Withdraw(5)])),
        (Box[Deposit | Withdraw], Box(Withdraw(5))),
        (Entry, {"change": Withdraw(5), "count": 1}),
        (Pair, Pair(Withdraw(5))),
        (str | datetime, NOON),
        (dict[str | int, int], {1: 1}),
    ],
)
def test_a_value_that_would_arrive_as_another_class_is_refused(kind, value):
    with pytest.raises(TypeError, match=r"^it .* would arrive as .*Literal"):
        Codec(kind, "it").dump(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (float | None, inf),
        (list[float | None], [None, nan]),
        (Limit, Limit(-inf)),
        (Partly, Partly(id=1, least=inf)),
    ],
)
def test_a_float_that_would_arrive_as_none_is_refused(kind, value):
    with pytest.raises(TypeError, match=r"(inf|nan) would arrive as None"):
        Codec(kind, "it").dump(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Deposit | Withdraw, Deposit(5)),
        (Deposit | Withdraw, Tip(5)),
        (Pause | Resume, Resume()),
        (Annotated[Pause | Resume, Field(discriminator="kind")], Resume()),
        (Annotated[str, AfterValidator(str.strip)], " a "),
        (Annotated[int | str, AfterValidator(int)], "5"),
        (dict[int, float | None], {1: 2, 2: None}),
        (list[int] | tuple[int, ...], (1, 2)),
        (list[float | None], [1, None]),
        (set[int | str], {1, "a", 2, "b"}),
        (Size | str, Size.BIG),
        (Mixed, Mixed("a", Tip(5), [NOON, Withdraw(5)])),
        (Partly, Partly(id=1, hidden=Stop(id=1), most=inf)),
        (Limit, Limit(None)),
    ],
)
def test_a_harmless_difference_is_accepted(kind, value):
    Codec(kind, "it").dump(value)


@pytest.mark.filterwarnings("error")
def test_a_deprecated_field_is_compared_without_a_warning():
    class Order(BaseModel):
        code: int | str = Field(deprecated=True)

    assert Codec(Order, "the order").dump(Order(code=1)) == b'{"code":1}'
