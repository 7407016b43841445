"""A change that the type does not ask for is refused, and its harmless neighbour is accepted."""

import dataclasses
import re
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from itertools import count
from math import inf, nan
from typing import Annotated, Any, NamedTuple, NotRequired
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    OnErrorOmit,
    PlainSerializer,
    SecretStr,
)
from typing_extensions import TypedDict

from trio_gossip._api.typed.conversion import Codec
from trio_gossip._api.typed.places import Place
from trio_gossip._api.typed.round_trip import Comparison

DAY = date(2030, 1, 2)
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)
BERLIN = ZoneInfo("Europe/Berlin")
SECRET = SecretStr("hunter2")
NUMBERS = count()

Lower = Annotated[str, AfterValidator(str.lower)]
Shown = Annotated[SecretStr, PlainSerializer(lambda secret: secret.get_secret_value())]
FIRST = AfterValidator(lambda items: items[:1])
TRUTHY = AfterValidator(lambda items: type(items)(filter(None, items)))


class Quota(msgspec.Struct):
    most: float | None


class Rights(msgspec.Struct):
    may_post: bool = True


class Banned(Rights, omit_defaults=True):
    may_post: bool = False


class Login(BaseModel):
    key: SecretStr = SECRET


class Limit(BaseModel):
    most: float | None = inf


class Envelope(BaseModel):
    body: Any


class Open(BaseModel, extra="allow"):
    pass


class User(BaseModel, frozen=True):
    name: str


class Account(User, frozen=True):
    key: SecretStr = SECRET


class Hidden(BaseModel):
    name: str
    key: SecretStr = Field(SECRET, exclude=True)


class Revealed(BaseModel):
    key: Shown


class Tidy(BaseModel, str_strip_whitespace=True):
    name: str


class Person(BaseModel):
    id: int
    height: float | None

    def __eq__(self, other):
        return self.id == other.id

    __hash__ = None


@dataclasses.dataclass
class Bound:
    most: float = inf


@dataclasses.dataclass(eq=False)
class Range(Bound):
    least: float | None = None


@attrs.define
class Gauge:
    level: float | None = attrs.field(eq=lambda level: 0)


@dataclasses.dataclass
class Ticket:
    number: int = dataclasses.field(init=False)

    def __post_init__(self):
        self.number = next(NUMBERS)


@dataclasses.dataclass
class LocalTicket(Ticket):
    number: int = dataclasses.field(init=False, compare=False)


class Options(TypedDict):
    name: str
    retries: NotRequired[Annotated[int, Field(default=3)]]


class Entry(NamedTuple):
    name: Lower
    data: Any


class Size(Enum):
    BIG = "big"


def cross(kind, value):
    codec = Codec(kind, "it")
    return codec.load(codec.dump(value))


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (Quota, Quota(inf), "most: inf would arrive as None"),
        (Quota, Quota(-inf), "most: -inf would arrive as None"),
        (list[Quota], [Quota(nan)], "most: nan would arrive as None"),
        (Envelope, Envelope(body=Login()), "body: a secret would arrive as asterisks"),
        (Envelope, Envelope(body=Limit()), "body: inf would arrive as None"),
        (Any, Bound(), "inf would arrive as None"),
        (Open, Open(most=inf), "most: inf would arrive as None"),
        (dict, {1: SECRET}, "a secret"),
        (set[float | None], {inf, None}, "inf would arrive as None"),
        (re.Pattern, re.compile("a", re.IGNORECASE), "Pattern would arrive as another"),
        (datetime, NOON.replace(tzinfo=timezone(timedelta(seconds=3208))), "datetime would"),
        (dict, {1: "a", "1": "b"}, "two keys"),
        (dict[int | str, str], {1: "a", "1": "b"}, "two keys"),
        (dict[str | None, int], {None: 1}, "NoneType would arrive as str"),
        (dict[str, int], {"caf\udce9": 1}, "it "),
        (Rights, Banned(), "may_post: bool would arrive as another"),
        (Ticket, Ticket(), "number: it would not be read back"),
        (list[OnErrorOmit[Annotated[int, Field(gt=0)]]], [1, 0], "its length would change"),
        (Annotated[list[int], AfterValidator(lambda it: it[::-1])], [1, 2], "changes each time"),
        # An == that overlooks the field.
        (Person, Person(id=1, height=inf), "height: inf"),
        (Range, Range(1.0, inf), "least: inf"),
        (Gauge, Gauge(inf), "level: inf"),
        # A validator that drops or merges parts.
        (Annotated[list[float | None], TRUTHY], [1.5, inf], "inf would arrive as None"),
        (Annotated[set[float | None], TRUTHY], {inf}, "inf would arrive as None"),
        (Annotated[list[Login], FIRST], [Login(key="a"), Login(key="b")], "key: a secret"),
        (Annotated[list[dict[str, SecretStr]], FIRST], [{"a": SECRET}, {}], "a secret"),
        (dict[Lower, float | None], {"a": 1.5, "A": inf}, "would arrive as None"),
        (dict[Lower, SecretStr], {"A": SECRET, "B": SECRET, "b": SECRET}, "a secret"),
    ],
)
def test_a_change_that_the_type_does_not_ask_for_is_refused(kind, value, text):
    with pytest.raises(TypeError, match=text) as caught:
        Codec(kind, "it").dump(value)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    ("kind", "value", "arrives_as"),
    [
        (Quota, Quota(None), Quota(None)),
        (Limit, Limit(), Limit()),
        (Login, Login(), Login()),
        (User, Account(name="a"), User(name="a")),
        (set[User], {Account(name="a"), Account(name="b")}, {User(name="a"), User(name="b")}),
        (Hidden, Hidden(name="a", key="other"), Hidden(name="a")),
        (LocalTicket, LocalTicket(), LocalTicket()),
        (Person, Person(id=1, height=1.8), Person(id=1, height=1.8)),
        (Options, {"name": "a"}, {"name": "a", "retries": 3}),
        (Options, {"name": "a", "other": 1}, {"name": "a", "retries": 3}),
        (Entry, Entry("A", DAY), Entry("a", "2030-01-02")),
        (float, 2**53 + 1, float(2**53)),
        (datetime, NOON.astimezone(BERLIN), NOON),
        (time, time(9, tzinfo=BERLIN), time(9)),
        (re.Pattern, re.compile("(?i)a"), re.compile("(?i)a")),
        (dict, {1: Decimal("1.10"), DAY: (Size.BIG,)}, {"1": "1.10", "2030-01-02": ["big"]}),
        (Any, Bound(1.5), {"most": 1.5}),
        (Any, Hidden(name="a"), {"name": "a"}),
        (Any, [Revealed(key="a"), "*" * 10], [{"key": "a"}, "*" * 10]),
        (Open, Open(day=DAY, none=None), Open(day="2030-01-02", none=None)),
        (Tidy, Tidy.model_construct(name=" a "), Tidy(name="a")),
        (dict[Lower, int], {"A": 1, "a": 2}, {"a": 2}),
        (set[Lower], {"A", "a"}, {"a"}),
        (Annotated[list[float | None], TRUTHY], [1.5, None], [1.5]),
        (Annotated[list[User], FIRST], [Account(name="a")] * 2, [User(name="a")]),
        (Annotated[list[Hidden], FIRST], [Hidden(name="a")] * 2, [Hidden(name="a")]),
        (Annotated[list[Revealed], FIRST], [Revealed(key="a")] * 2, [Revealed(key="a")]),
        (Annotated[int, BeforeValidator(abs)], -1, 1),
    ],
)
def test_a_change_that_the_type_asks_for_is_accepted(kind, value, arrives_as):
    assert cross(kind, value) == arrives_as


def test_a_dataclass_with_bytes_cannot_hold_an_attrs_class_but_an_attrs_class_can():
    fields = [("token", bytes), ("gauge", Gauge | None)]
    with pytest.raises(TypeError, match="make the holder an attrs class"):
        Codec(dataclasses.make_dataclass("Holder", fields), "it")

    holder = attrs.make_class("Holder", {name: attrs.field(type=hint) for name, hint in fields})
    assert Codec(holder, "it").load(b'{"token":"/w==","gauge":null}').token == b"\xff"


def test_the_payload_is_searched_once_for_all_secrets():
    searches = []

    class Payload(bytes):
        def __contains__(self, form):
            searches.append(form)
            return False

    comparison = Comparison(Payload(), exact=False)
    assert not comparison.find([SECRET] * 5, ["a digest"] * 5, Place([]), may_change=True)
    assert searches == [b'"**********"']


def test_an_underscore_does_not_make_the_field_of_a_dataclass_stay_behind():
    @dataclasses.dataclass
    class Account:
        _balance: int = dataclasses.field(default=0, init=False)

    codec = Codec(Account, "it")
    account = Account()
    assert codec.load(codec.dump(account)) == account

    account._balance = 5
    with pytest.raises(TypeError, match="_balance: it would not be read back"):
        codec.dump(account)


def test_the_private_field_of_an_attrs_class_stays_behind():
    @attrs.define
    class Cached:
        _hits: int = attrs.field(default=0, init=False)

    codec = Codec(Cached, "it")
    cached = Cached()
    cached._hits = 5
    assert codec.load(codec.dump(cached)) == Cached()
