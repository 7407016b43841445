"""A validator's values always travel, or never: rounding and a set's order are no changes."""

import math
import random
from datetime import date
from decimal import Decimal
from typing import Annotated
from uuid import UUID

import pytest
from pydantic import AfterValidator, BaseModel, Field, create_model, model_validator

from trio_gossip._api.typed.conversion import Codec

FOUR = Annotated[list[int], Field(min_length=2, max_length=4)]


def distinct(items):
    return type(items)(set(items))


def shares(items):
    return [item / sum(items) for item in items]


def centered(items):
    return [item - sum(items) / len(items) for item in items]


def centered_values(table):
    return dict(zip(table, centered(table.values()), strict=True))


def steps(rng):
    """Return three numbers of which one is the mean."""
    start, step = rng.random(), rng.random() * 1000
    return [start, start + step, start + 2 * step]


def numbers(rng, count=4):
    return rng.sample(range(1, 1000), count)


def floats(rng, count=4):
    return [rng.random() for _ in range(count)]


def values_of(kind, validator, draw, **fields):
    model = create_model("Holder", x=(Annotated[kind, AfterValidator(validator)], ...), **fields)
    rng = random.Random(1)
    return Codec(model, "it"), [model(x=draw(rng)) for _ in range(40)]


@pytest.mark.parametrize(
    ("kind", "validator", "draw"),
    [
        (list[int], distinct, numbers),
        (list[int], distinct, lambda _: [0, 8]),
        (list[int], distinct, lambda rng: [8 * number + 7 for number in numbers(rng, 2)]),
        (list[int], distinct, lambda rng: [8 * number + 7 for number in numbers(rng, 3)]),
        (FOUR, distinct, numbers),
        (tuple[int, ...], distinct, numbers),
        (list[int], lambda items: list(set(items) - {0} | {8}), numbers),
        (list[UUID], distinct, lambda rng: [UUID(int=number) for number in numbers(rng)]),
        (list[int | date], distinct, lambda rng: [*numbers(rng), date(2030, 1, 2)]),
        (list[bytes], distinct, lambda rng: [b"\xff%d" % number for number in numbers(rng)]),
    ],
)
def test_a_validator_may_put_items_in_the_order_of_a_set(kind, validator, draw):
    codec, values = values_of(kind, validator, draw)
    for value in values:
        assert set(codec.load(codec.dump(value)).x) == set(value.x)


@pytest.mark.parametrize(
    ("kind", "validator", "draw"),
    [
        (list[float], shares, floats),
        (list[Decimal], shares, numbers),
        (list[float], lambda items: [item / math.hypot(*items) for item in items], floats),
        (list[float], centered, steps),
        (dict[int, float], centered_values, lambda rng: dict(enumerate(steps(rng)))),
    ],
)
def test_a_validator_may_round_differently_each_time(kind, validator, draw):
    codec, values = values_of(kind, validator, draw)
    for value in values:
        assert codec.load(codec.dump(value)).x == pytest.approx(value.x)


@pytest.mark.parametrize(("validator", "draw"), [(distinct, numbers), (shares, floats)])
def test_such_a_validator_works_beside_a_default_that_does_not_fit(validator, draw):
    codec, values = values_of(list[int | float], validator, draw, banner=(str, None))
    for value in values:
        assert sorted(codec.load(codec.dump(value)).x) == pytest.approx(sorted(value.x))


@pytest.mark.parametrize(
    ("kind", "validator", "draw"),
    [
        (tuple[float, float], lambda pair: pair[::-1], lambda rng: floats(rng, 2)),
        (list[float], lambda pair: [pair[1], pair[0]], lambda rng: floats(rng, 2)),
        (list[float], lambda pair: [pair[-1], pair[0]], lambda rng: floats(rng, 2)),
        (list[float], lambda pair: [pair[-1], pair[-2]], lambda rng: floats(rng, 2)),
        (list[float], lambda pair: [pair[0], pair[1] + 0.001], lambda _: [1e6, 0]),
        (list[float], lambda items: [item / 2 for item in items], lambda _: [1e-20]),
        (list[list[float]], lambda rows: [rows[0], [rows[1][0] + 1]], lambda _: [[1e20], [0]]),
        (list[int], lambda items: items[::-1], lambda _: [0, 8]),  # as a set orders them
        (FOUR, lambda items: items[::-1], numbers),
        (float, lambda seconds: seconds + 0.001, lambda rng: 1.8e9 + rng.random()),
        (Decimal, lambda amount: amount + Decimal("0.01"), lambda _: 10**18),
    ],
)
def test_a_validator_that_swaps_items_or_adds_a_little_is_always_refused(kind, validator, draw):
    codec, values = values_of(kind, validator, draw)
    for value in values:
        with pytest.raises(TypeError, match="x: it changes each time"):
            codec.dump(value)


@pytest.mark.parametrize("items", [[1, 2], [2, 1], [1, 2, 3], [3, 2, 1], [0, 8, 16], [5, 1, 9, 2]])
@pytest.mark.parametrize(
    "validator",
    [
        lambda items: list(dict.fromkeys(reversed(items))),
        lambda items: list(dict.fromkeys(items))[::-1],
    ],
)
def test_a_validator_that_removes_repeats_may_not_reverse_the_items_too(validator, items):
    with pytest.raises(TypeError, match="it changes each time"):
        Codec(Annotated[list[int], AfterValidator(validator)], "it").dump(items)


class Price(BaseModel):
    amount: float

    @model_validator(mode="after")
    def from_cents(self):
        self.amount /= 100
        return self


@pytest.mark.parametrize(
    ("kind", "cents"),
    [
        (Annotated[float, AfterValidator(lambda cents: cents / 100)], 1999),
        (Price, {"amount": 1999}),
    ],
)
def test_a_large_number_hides_no_change_by_a_validator_that_does_not_see_it(kind, cents):
    model = create_model("Sale", row=(tuple[float, kind], ...))
    nanoseconds = 1.8e18
    with pytest.raises(TypeError, match="it changes each time"):
        Codec(model, "it").dump(model(row=(nanoseconds, cents)))


def test_a_large_number_hides_no_change_by_the_validator_of_its_container():
    from_cents = AfterValidator(lambda row: (row[0], row[1] / 100))
    model = create_model("Sale", row=(Annotated[tuple[float, float], from_cents], ...))
    with pytest.raises(TypeError, match="it changes each time"):
        Codec(model, "it").dump(model(row=(1.7e18, 1999)))
