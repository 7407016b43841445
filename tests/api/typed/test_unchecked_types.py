"""Where no library checks the declared type, a value still arrives equal or is refused."""

from collections import deque
from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from pathlib import PurePosixPath
from types import SimpleNamespace
from typing import Any, Literal, NamedTuple
from uuid import UUID

import msgspec
import pytest
from pydantic import BaseModel, SkipValidation

from tests.api.typed.random_values import DAY, Color, Limit, define
from trio_gossip._api.typed.conversion import Codec


class Pair(NamedTuple):
    anything: Any
    token: bytes


class User(BaseModel):
    name: str


class Event(msgspec.Struct):
    day: date
    user: User | None = None
    token: bytes = b""


def holder(library, hint, hook=None):
    names = {"attrs": "__attrs_post_init__", "Struct": "__post_init__"}
    hooks = {names.get(library, "model_post_init"): hook} if hook else {}
    return define(library, "Holder", {"x": hint}, hooks)


def cross(value):
    codec = Codec(type(value), "it")
    return codec.load(codec.dump(value))


EACH_LIBRARY = pytest.mark.parametrize("library", ["attrs", "Struct"])
WITH_AND_WITHOUT_HOOK = pytest.mark.parametrize("hook", [None, lambda *_: None])


@EACH_LIBRARY
@WITH_AND_WITHOUT_HOOK
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[str | None], [b"ann"]),
        (Pair, Pair(1, "cafe")),
        (tuple[Any, UUID], (1, str(UUID(int=1)))),
        (dict[str, int], {1: 1}),
        (Literal["red"], Color.RED),
        (Event, {"day": DAY}),
        (User, {"name": "ann"}),
        (dict[str, float], Limit(1.5)),
    ],
)
def test_a_wrongly_typed_field_is_refused(library, hook, hint, value):
    with pytest.raises(TypeError, match=r"x: \w+ would arrive as"):
        cross(holder(library, hint, hook)(x=value))


@EACH_LIBRARY
@WITH_AND_WITHOUT_HOOK
@pytest.mark.parametrize(
    ("hint", "value", "arrives_as"),
    [
        (Any | None, Limit(1.5), {"most": 1.5}),
        (Pair, Pair(DAY, bytearray(b"a")), Pair("2030-01-02", b"a")),
        (tuple[Decimal, ...], [5], (Decimal(5),)),
        (set[int], [1, 2], {1, 2}),
        (float, 2**53 + 1, float(2**53)),
    ],
)
def test_a_field_changes_as_its_type_asks(library, hook, hint, value, arrives_as):
    assert cross(holder(library, hint, hook)(x=value)).x == arrives_as


def test_an_unset_field_of_a_struct_travels_only_if_that_is_its_default():
    fields = {"x": int | msgspec.UnsetType | None, "sizes": list[int]}
    defaults = {"x": msgspec.UNSET, "sizes": ()}
    assert cross(define("Struct", "Holder", fields, defaults)()).x is msgspec.UNSET
    kind = define("Struct", "Holder", fields, defaults | {"x": None})
    with pytest.raises(TypeError, match="x: UnsetType would arrive as NoneType"):
        cross(kind(x=msgspec.UNSET))


@EACH_LIBRARY
def test_a_hook_may_change_a_field_only_if_it_keeps_its_own_result(library):
    def fill(self):
        self.x = self.x or "ann"

    def greet(self):
        self.x = f"dear {self.x}"

    value = holder(library, str | None, fill)(x="bob")
    value.x = None
    assert cross(value).x == "ann"
    with pytest.raises(TypeError, match="x: it changes each time"):
        cross(holder(library, str, greet)(x="ann"))


@pytest.mark.parametrize(
    "result",
    [
        {"day": "2030-01-02", "user": {"name": "ann"}},
        SimpleNamespace(day=DAY, user=User(name="ann")),
    ],
)
def test_a_handler_may_return_a_dict_or_a_row_for_a_struct(result):
    event = Event(DAY, User(name="ann"))
    for kind, value, expected in [(Event, result, event), (list[Event], [result], [event])]:
        codec = Codec(kind, "it")
        assert codec.load(codec.dump_result(value)) == expected


@pytest.mark.parametrize("result", [Event(DAY, token="cafe"), {"day": DAY, "token": "cafe"}])
def test_text_in_a_result_is_not_taken_for_base64(result):
    with pytest.raises(TypeError, match="token"):
        Codec(Event, "it").dump_result(result)


@WITH_AND_WITHOUT_HOOK
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[date], [DAY]),
        (set[int], {1}),
        (tuple[int, ...], (1,)),
        (deque[int], deque([1])),
        (dict[int, str], {1: "a"}),
        (PurePosixPath, PurePosixPath("a")),
        (User, User(name="ann")),
    ],
)
def test_what_skip_validation_would_leave_as_json_is_refused(hook, hint, value):
    with pytest.raises(TypeError, match="because of SkipValidation"):
        cross(holder("pydantic", SkipValidation[hint], hook)(x=value))


@pytest.mark.parametrize(
    ("hint", "value", "arrives_as"),
    [
        (list[str], ["a"], ["a"]),
        (Sequence[int], (1,), [1]),
        (Any, {DAY}, ["2030-01-02"]),
        (dict[str, Any], {"day": DAY}, {"day": "2030-01-02"}),
    ],
)
def test_plain_json_and_any_travel_under_skip_validation(hint, value, arrives_as):
    assert cross(holder("pydantic", SkipValidation[hint])(x=value)).x == arrives_as
