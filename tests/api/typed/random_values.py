"""Random types and values, with what a reader must get for each. It imports nothing of the product.

The expected result is built along with the value, so the judge needs no knowledge of JSON.
"""

import dataclasses
import math
import random
import re
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, NamedTuple

import attrs
import msgspec
import pydantic
from pydantic import AfterValidator, SecretStr, SkipValidation

LIBRARIES = ("pydantic", "dataclasses", "attrs", "Struct")
NAMES = ("note", "unit", "price")
"""So few that classes on different levels share them."""

DAY = date(2030, 1, 2)
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)
LOCAL_MEAN_TIME = timezone(timedelta(minutes=53, seconds=28))


class Color(Enum):
    RED = "red"
    BLUE = "blue"


class Login(pydantic.BaseModel):
    key: SecretStr = SecretStr("hunter2")


@dataclasses.dataclass
class Limit:
    most: float = math.inf


class Leaf(NamedTuple):
    """A type without records.

    Attributes:
        hint: The type.
        easy: Values that must arrive equal. They also serve as defaults.
        hard: Values that must arrive equal, unless they are refused.
        converted: Pairs of a value and what the type asks it to become.
        odd: Defaults that reading would refuse or change.
        wrong: Values of another type, which must arrive equal, unless they are refused.
    """

    hint: Any
    easy: tuple
    hard: tuple = ()
    converted: tuple = ()
    odd: tuple = ()
    wrong: tuple = ()


COMMON_LEAVES = [
    Leaf(int, (0, 7, -(2**62)), odd=(None,), wrong=("7", 1.5)),
    Leaf(bool, (True, False)),
    Leaf(
        str,
        ("EUR", "USD", "*" * 10, "null"),
        hard=("caf\udce9",),
        odd=(None,),
        wrong=(b"ann", DAY, Color.RED, Decimal(5)),
    ),
    Leaf(bytes, (b"", b"text"), hard=(b"\xff",), wrong=("cafe1234",)),
    Leaf(date, (DAY,), wrong=("2030-01-02",)),
    Leaf(dict[str, int] | None, (None,), wrong=({1: 1}, Limit(2))),
    Leaf(float, (0.1, 1e300), hard=(math.inf, math.nan), converted=((1, 1.0),), odd=(math.inf,)),
    Leaf(float | None, (None, 2.5), hard=(math.inf, -math.inf, math.nan), odd=(math.inf,)),
    Leaf(Decimal, (Decimal("1.10"), Decimal(5)), wrong=("1.10", 0.1)),
    Leaf(Color, (Color.RED, Color.BLUE), wrong=("red",)),
    Leaf(datetime, (NOON, datetime(1970, 1, 2)), hard=(NOON.replace(tzinfo=LOCAL_MEAN_TIME),)),
    Leaf(
        frozenset[float | None],
        (frozenset(), frozenset([1.5, None])),
        hard=(frozenset([math.inf, None]), frozenset([math.inf])),
    ),
    Leaf(
        Any,
        (None, "a", 3),
        hard=(math.inf, {1: math.inf}, {math.inf}, {1: "a", "1": "b"}, Login(), Limit()),
        converted=(
            (DAY, "2030-01-02"),
            ({1: Decimal("1.10")}, {"1": "1.10"}),
            ((Color.RED, 2), ["red", 2]),
            (Limit(2.5), {"most": 2.5}),
        ),
    ),
]

PYDANTIC_LEAVES = [
    Leaf(SkipValidation[date | None], (None,), hard=(DAY,)),
    Leaf(SkipValidation[frozenset[int] | None], (None,), hard=(frozenset([1]),)),
    Leaf(SecretStr | None, (None,), hard=(SecretStr("a"),), odd=(SecretStr("default"),)),
    Leaf(
        re.Pattern, (re.compile("a"), re.compile("(?i)a")), hard=(re.compile("a", re.IGNORECASE),)
    ),
    Leaf(str | date, ("a", "b"), hard=(DAY,)),
    Leaf(dict[int | str, int] | None, (None,), hard=({1: 1, "1": 2}, {1: 1})),
    Leaf(dict[str | None, int] | None, (None,), hard=({None: 1}, {"caf\udce9": 1})),
    Leaf(Annotated[str, AfterValidator(str.lower)], ("a", "b"), converted=(("A", "a"),)),
    Leaf(
        Annotated[tuple[float | None, ...], AfterValidator(lambda items: (*filter(None, items),))],
        ((), (1.5,)),
        hard=((1.5, math.inf),),
        converted=(((None, 1.5), (1.5,)),),
    ),
]


class Shape(NamedTuple):
    """A type in the writer's and the reader's release. ``draw`` gives a value and its picture."""

    writer: Any
    reader: Any
    draw: Callable[[], tuple[Any, Any]]


class Case(NamedTuple):
    writer: Any
    reader: Any
    value: Any
    expected: Any
    may_be_refused: bool


def picture(value):
    """Return a value's classes and content, in a form that ``==`` compares strictly."""
    name = type(value).__name__
    if isinstance(value, pydantic.BaseModel):
        fields = {field: picture(part) for field, part in value}
        return name, fields, value.model_fields_set
    if hasattr(value, "__struct_fields__"):
        return name, {key: picture(getattr(value, key)) for key in value.__struct_fields__}, None
    if dataclasses.is_dataclass(value) or attrs.has(type(value)):
        return name, {field: picture(part) for field, part in vars(value).items()}, None
    if isinstance(value, dict):
        return name, {picture(key): picture(part) for key, part in value.items()}
    if isinstance(value, (list, tuple)):
        return name, [picture(item) for item in value]
    if isinstance(value, (set, frozenset)):
        return name, {picture(item) for item in value}
    if isinstance(value, SecretStr):
        return name, value.get_secret_value()
    return name, value.isoformat() if isinstance(value, datetime) else repr(value)


def define(library, name, hints, defaults, base=None):
    """Return a class of a library, whose fields are keyword-only."""
    namespace = {"__annotations__": hints, "__module__": __name__, **defaults}
    if library == "pydantic":
        return type(name, (base or pydantic.BaseModel,), namespace)
    if library == "Struct":
        return type(msgspec.Struct)(name, (base or msgspec.Struct,), namespace, kw_only=True)
    kind = type(name, (base or object,), namespace)
    if library == "attrs":
        return attrs.define(kind, kw_only=True, slots=False)
    return dataclasses.dataclass(kind, kw_only=True)


class Generator:
    """The cases of one seed, which share a type."""

    def __init__(self, library, seed):
        self._random = random.Random(f"{library} {seed}")
        self._is_msgspec = library in ("attrs", "Struct")
        self._is_hard = False
        self._shape = self._record(library, depth=self._random.choice([0, 1, 1]))

    def cases(self, count):
        for _ in range(count):
            self._is_hard = False
            value, expected = self._shape.draw()
            yield Case(self._shape.writer, self._shape.reader, value, expected, self._is_hard)

    def _leaf(self, leaf):
        def draw():
            risky = leaf.hard + leaf.wrong
            if risky and self._random.random() < 0.08:
                self._is_hard = True
                value = self._random.choice(risky)
                return value, picture(value)
            pairs = [*zip(leaf.easy, leaf.easy, strict=True), *leaf.converted]
            value, result = self._random.choice(pairs)
            return value, picture(result)

        return Shape(leaf.hint, leaf.hint, draw)

    def _container(self, item):
        """Return the shape itself, or that of a list or a dict of it."""

        def draw_list():
            pairs = [item.draw() for _ in range(self._random.randrange(3))]
            return [value for value, _ in pairs], ("list", [seen for _, seen in pairs])

        def draw_dict():
            key = self._random.choice(NAMES)
            value, seen = item.draw()
            return {key: value}, ("dict", {picture(key): seen})

        as_list = Shape(list[item.writer], list[item.reader], draw_list)
        as_dict = Shape(dict[str, item.writer], dict[str, item.reader], draw_dict)
        return self._random.choice([item, as_list, as_dict])

    def _record(self, library, depth):
        choose = self._random.choice
        leaves = COMMON_LEAVES
        if library in ("pydantic", "dataclasses"):
            leaves = COMMON_LEAVES + PYDANTIC_LEAVES

        shapes = {}
        defaults = {}
        reader_defaults = {}
        subclass_defaults = {}
        odd = set()
        for name in NAMES:
            leaf = choose(leaves)
            shapes[name] = self._leaf(leaf)
            if leaf.odd and self._random.random() < 0.6:
                odd.add(name)
                defaults[name] = reader_defaults[name] = choose(leaf.odd)
            elif self._random.random() < 0.75:
                defaults[name] = choose(leaf.easy)
                reader_defaults[name] = choose(leaf.easy)
                subclass_defaults[name] = choose(leaf.easy)
            else:
                shapes[name] = self._container(shapes[name])
        if depth:
            shapes["part"] = self._container(self._record(choose([library, "pydantic"]), depth - 1))

        title = f"Record{depth}"
        hints = {name: shape.writer for name, shape in shapes.items()}
        reader_hints = {name: shape.reader for name, shape in shapes.items()}
        writer = define(library, title, hints, defaults)
        reader = define(library, title, reader_hints, reader_defaults)
        subclass_hints = {name: hints[name] for name in subclass_defaults} | {"added": int}
        subclass = define(library, "Sub", subclass_hints, subclass_defaults | {"added": 1}, writer)

        def draw():
            kind, own = choose([(writer, defaults), (subclass, defaults | subclass_defaults)])
            given = {}
            seen = {}
            for name, shape in shapes.items():
                if name in own and self._random.random() < 0.6:
                    seen[name] = picture(own[name])
                    # Only pydantic's readers can be told to make a default themselves.
                    self._is_hard |= name in odd and self._is_msgspec
                else:
                    given[name], seen[name] = shape.draw()
            if library == "pydantic":
                return kind.model_construct(**given), (title, seen, set(given))
            return kind(**given), (title, seen, None)

        return Shape(writer, reader, draw)


def cases_by_key():
    """Return cases of all libraries, which are the same in each process."""
    return {
        f"{library}/{seed}/{number}": case
        for library in LIBRARIES
        for seed in range(10)
        for number, case in enumerate(Generator(library, seed).cases(5))
    }
