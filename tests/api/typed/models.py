"""One table of typed values, with the other forms in which a handler may return them."""

from dataclasses import dataclass, field
from datetime import date
from types import SimpleNamespace
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar

import attrs
import msgspec
from pydantic import AliasPath, BaseModel, ConfigDict, Field, field_validator
from pydantic.alias_generators import to_camel

DAY = date(2030, 1, 2)
Item = TypeVar("Item")


class Stock(BaseModel):
    count: int = 0
    note: str | None = "none"


class AuditedStock(Stock):
    auditor: str = "private"


class User(BaseModel):
    """Each field has a default, so that one which is read under the wrong name raises no error."""

    user_id: int = Field(0, alias="userId")
    name: str = Field("", serialization_alias="fullName")
    city: str = Field("", validation_alias=AliasPath("address", "city"))


class Login(BaseModel):
    user_id: int = Field(0, validation_alias="uid")


class Camel(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, serialize_by_alias=True)
    due_day: date | None = None


class Tag(BaseModel):
    text: str
    weight: int = Field(1, gt=0)

    @field_validator("text")
    @classmethod
    def lower(cls, text):
        return text.lower()


class Order(BaseModel):
    buyer: User
    stocks: dict[str, list[Stock]] = {}
    tag: Tag | None = None


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    age: int = 0


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"
    age: int = 0


@dataclass
class Parcel:
    due: date
    grams: Annotated[int, Field(alias="weight")] = 0
    stocks: list[Stock] = field(default_factory=list)


@dataclass
class InsuredParcel(Parcel):
    premium: int = 0


class Point(msgspec.Struct, rename="camel", omit_defaults=True):
    from_left: int = 0
    from_top: int = 0
    owner: User | None = None


@attrs.define
class Box(Generic[Item]):
    item: Item
    stock: Stock | None = None
    label: str = attrs.field(default="", converter=str.strip)


class Case(NamedTuple):
    """A type, a value of it, and other results of a handler that arrive as that value."""

    kind: Any
    value: Any
    results: tuple = ()


A_USER = User(userId=7, name="Ada", address={"city": "Oslo"})
USER_BY_NAME = {"user_id": 7, "name": "Ada", "city": "Oslo"}
USER_BY_ALIAS = {"userId": 7, "name": "Ada", "address": {"city": "Oslo"}}
SOLD_OUT = Stock(count=0)

CASES = {
    "nothing": Case(None, None),
    "false": Case(bool | None, False),
    "numbers": Case(list[int], [1, 2], ((1, 2), range(1, 3))),
    "keys that are not text": Case(dict[date, tuple[int, str]], {DAY: (1, "é")}),
    "defaults": Case(Stock, Stock(), ({}, AuditedStock())),
    "a default that is set": Case(
        Stock, SOLD_OUT, ({"count": 0}, SimpleNamespace(count=0), AuditedStock(count=0))
    ),
    "none in place of a default": Case(Stock, Stock(note=None), ({"note": None},)),
    "aliases": Case(User, A_USER, (USER_BY_NAME, USER_BY_ALIAS, SimpleNamespace(**USER_BY_NAME))),
    "an alias for reading": Case(Login, Login(uid=7), ({"user_id": 7}, {"uid": 7})),
    "generated aliases": Case(Camel, Camel(dueDay=DAY), ({"due_day": DAY}, {"dueDay": DAY})),
    "validators": Case(Tag, Tag(text="new"), ({"text": "NEW"}, SimpleNamespace(text="New"))),
    "nesting": Case(
        Order,
        Order(buyer=A_USER, stocks={"a": [SOLD_OUT, Stock()]}),
        (
            {"buyer": USER_BY_NAME, "stocks": {"a": [{"count": 0}, {}]}},
            SimpleNamespace(buyer=A_USER, stocks={"a": (SimpleNamespace(count=0), Stock())}),
        ),
    ),
    "a list of models": Case(list[User], [A_USER, User()], ([USER_BY_NAME, {}], (A_USER, User()))),
    "a union": Case(
        list[Annotated[Cat | Dog, Field(discriminator="kind")]],
        [Dog(kind="dog"), Cat(age=2), Dog()],
    ),
    "a dataclass": Case(
        Parcel,
        Parcel(DAY, 5, [SOLD_OUT]),
        (
            {"due": DAY, "grams": 5, "stocks": [{"count": 0}]},
            {"due": "2030-01-02", "weight": 5, "stocks": [SOLD_OUT]},
            InsuredParcel(DAY, 5, [SOLD_OUT], premium=9),
        ),
    ),
    "a struct": Case(
        Point, Point(from_top=3, owner=A_USER), ({"fromTop": 3, "owner": USER_BY_NAME},)
    ),
    "a generic attrs class": Case(
        Box[date], Box(DAY, SOLD_OUT, "top"), (Box(DAY, AuditedStock(count=0), " top "),)
    ),
}


def described(value):
    """Return a value as plain data, with what ``==`` ignores: classes, and which fields are set."""
    if isinstance(value, BaseModel):
        return type(value), described(dict(value)), value.model_fields_set
    if isinstance(value, dict):
        return {key: described(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value), [described(item) for item in value]
    if hasattr(value, "__match_args__"):
        return type(value), [described(getattr(value, name)) for name in value.__match_args__]
    return type(value), value
