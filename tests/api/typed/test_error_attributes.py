"""The attributes of declared errors, where a value or the peer's class does not fit their type."""

import dataclasses
from collections.abc import Iterable
from datetime import date

import pytest

from trio_gossip._api.typed.error_codec import ErrorCodec


@dataclasses.dataclass
class Seat:
    number: int


def error_class(**annotations):
    return type("RefusedError", (Exception,), {"__annotations__": annotations})


def cross(sender, receiver, **attributes):
    error = sender()
    vars(error).update(attributes)
    return ErrorCodec(receiver, "it").load(ErrorCodec(sender, "it").dump(error))


@pytest.mark.parametrize("slots", [(), ("status",)])
def test_an_attribute_that_an_older_peer_lacks_gets_the_default_of_a_base(slots):
    class HttpError(Exception):
        __slots__ = slots

        def __init__(self, status=400):
            self.status = status

    class RefusedError(HttpError):
        def __init__(self):
            super().__init__()

    assert cross(error_class(), RefusedError).status == 400


def test_an_attribute_gets_the_type_that_only_its_receiver_declares():
    day = date(2020, 1, 1)
    assert cross(error_class(), error_class(until=date), until=day).until == day


def test_a_record_that_does_not_fit_is_refused_instead_of_arriving_as_a_dict():
    kind = error_class(seat=Seat)
    with pytest.raises(TypeError, match="seat"):
        cross(kind, kind, seat=Seat("window"))


@pytest.mark.parametrize(("hint", "value"), [(Iterable[str], "ann"), (float, 2**70 + 1)])
def test_an_attribute_is_not_turned_into_another_kind_of_value(hint, value):
    kind = error_class(names=hint)
    assert cross(kind, kind, names=value).names == value
