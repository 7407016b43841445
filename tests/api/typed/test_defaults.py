"""A reader gets the writer's defaults, whatever its own release or the declared class has."""

import dataclasses
import threading
from math import inf

import pytest
from pydantic import BaseModel, PrivateAttr, create_model

from trio_gossip._api.typed.conversion import Codec


class User(BaseModel, frozen=True):
    may_post: bool = True
    note: str = None


class Banned(User, frozen=True):
    may_post: bool = False


@dataclasses.dataclass(frozen=True)
class Guest:
    may_post: bool = True
    note: str = None


@dataclasses.dataclass(frozen=True)
class BannedGuest(Guest):
    may_post: bool = False


def cross(value, reader, writer=None):
    return Codec(reader, "it").load(Codec(writer or type(value), "it").dump(value))


@pytest.mark.parametrize("fields", [{}, {"note": "a"}], ids=["an odd default", "none"])
@pytest.mark.parametrize(("base", "subclass"), [(User, Banned), (Guest, BannedGuest)])
def test_a_subclass_keeps_its_own_default(base, subclass, fields):
    kind = tuple[base, list[base], dict[str, base], frozenset[base]]
    value = subclass(**fields)
    wanted = base(may_post=False, **fields)

    read = cross((value, [base(), value], {"a": value}, frozenset([value])), kind, kind)

    assert read == (wanted, [base(), wanted], {"a": wanted}, {wanted})


def test_an_odd_default_that_the_declared_class_lacks_is_refused():
    class Noted(BaseModel):
        note: str = "a"

    class Blank(Noted):
        note: str = None

    with pytest.raises(TypeError, match="note"):
        Codec(Noted, "it").dump(Blank())


@pytest.mark.parametrize("odd", [(str, None), (float | None, inf)])
def test_an_odd_default_does_not_let_the_reader_replace_the_others(odd):
    old, new = (create_model("Order", unit=(str, unit), odd=odd) for unit in ("EUR", "USD"))

    read = cross(old(), new)

    assert (read.unit, read.odd, read.model_fields_set) == ("EUR", odd[1], set())


def test_an_odd_default_does_not_replace_a_field_of_its_name_in_another_class():
    def release(unit):
        price = create_model("Price", unit=(str, unit))
        return price, create_model("Order", unit=(str, None), price=(price, ...))

    price, order = release("EUR")
    _, new_order = release("USD")

    read = cross(order(price=price()), new_order)

    assert (read.unit, read.price.unit) == (None, "EUR")


def test_a_private_attribute_does_not_let_the_reader_replace_a_default():
    def release(default):
        class Order(BaseModel):
            _lock: object = PrivateAttr(default_factory=threading.Lock)
            unit: str = default

        return Order

    assert cross(release("EUR")(), release("USD")).unit == "EUR"


def test_a_payload_does_not_depend_on_the_values_that_were_sent_before():
    kind = create_model("Order", unit=(str, "EUR"), note=(str, None), most=(float | None, inf))
    values = [kind(most=1), kind(note="a"), kind(), kind(note="a", most=1), kind(most=1)]
    codec = Codec(kind, "it")

    assert list(map(codec.dump, values)) == [Codec(kind, "it").dump(value) for value in values]
