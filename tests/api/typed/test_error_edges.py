"""Which errors count as declared, and which of their attributes travel."""

import json
from dataclasses import dataclass, field

import pytest

from tests.api.typed.models import AuditedStock, Stock
from trio_gossip import Call
from trio_gossip._api.typed.error_codec import ErrorCodec
from trio_gossip._model.errors import DeclaredError

LOOKUP = Call("lookup", None, None, errors=[KeyError])


class ShortageError(Exception):
    stock: Stock
    price: float
    count: int
    limit: int = None


def cross(error):
    codec = ErrorCodec(type(error), "it")
    return codec.load(codec.dump(error))


def rebuilt(kind, **fields):
    return ErrorCodec(kind, "it").load(json.dumps({"args": [], "fields": fields}).encode())


def test_a_group_counts_as_a_declared_error_only_if_that_is_all_it_holds():
    with pytest.raises(DeclaredError):
        LOOKUP._raise_if_declared(ExceptionGroup("tasks", [KeyError()]))
    assert LOOKUP._raise_if_declared(ExceptionGroup("tasks", [KeyError(), OSError()])) is None


def test_another_class_with_the_name_of_a_declared_error_is_not_declared():
    assert LOOKUP._raise_if_declared(type("KeyError", (Exception,), {})()) is None


def test_a_payload_has_no_notes_and_no_empty_optional_keys():
    error = ShortageError("none left")
    error.count = 2
    error.add_note("private")
    payload = ErrorCodec(ShortageError, "it").dump(error)
    assert json.loads(payload) == {"args": ["none left"], "fields": {"count": 2}}


def test_an_attribute_arrives_as_its_type_if_it_is_of_a_subclass_or_an_equal_number():
    error = ShortageError()
    error.stock = AuditedStock(count=1)
    error.price = 2
    got = cross(error)
    assert (got.stock, type(got.price)) == (Stock(count=1), float)


def test_none_is_accepted_only_for_an_attribute_that_has_it_by_default():
    class DiskError(OSError):
        errno: int

    assert rebuilt(ShortageError, limit=None).limit is None
    assert rebuilt(DiskError, errno=None).errno is None
    with pytest.raises(ValueError, match="count in it does not fit"):
        rebuilt(ShortageError, count=None)


def test_a_missing_attribute_gets_the_default_of_the_nearest_class():
    class HttpError(Exception):
        def __init__(self, status=500):
            self.status = status

    class NotFoundError(HttpError):
        status = 404

        def __init__(self):
            super().__init__(self.status)

    class GoneError(NotFoundError):
        def __init__(self, status=410):
            super().__init__(status)

    statuses = [rebuilt(kind).status for kind in (HttpError, NotFoundError, GoneError)]
    assert statuses == [500, 404, 410]


def test_a_record_makes_the_fields_that_an_older_sender_lacks():
    @dataclass
    class RefusedError(Exception):
        hints: list[str] = field(default_factory=list)

    assert rebuilt(RefusedError).hints == []


def test_a_class_with_slots_sends_neither_its_properties_nor_its_constants():
    class CodedError(Exception):
        __slots__ = ("code",)
        family = "coded"
        double = property(lambda self: 2 * self.code)

    error = CodedError()
    error.code = 2
    assert json.loads(ErrorCodec(CodedError, "it").dump(error))["fields"] == {"code": 2}


def test_an_error_is_not_rebuilt_if_its_message_would_change():
    class WrappingError(Exception):
        def __str__(self):
            return type(self.cause).__name__

    error = WrappingError()
    error.cause = object()
    with pytest.raises(ValueError, match="cannot be rebuilt"):
        cross(error)
