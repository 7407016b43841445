"""What a declaration makes of names, requests, handlers, defaults and discarded topics."""

from collections import deque
from functools import wraps
from types import SimpleNamespace

import pytest

from trio_gossip import Call, SharedValue, StreamCall, Topic
from trio_gossip._api.typed.calls import as_handler
from trio_gossip._api.typed.readers import TypedMessages
from trio_gossip._api.typed.shared import TypedShared
from trio_gossip._api.typed.streams import encode_request


def test_doubled_braces_in_a_name_stand_for_one():
    assert Topic("{{all}}", int).name == "{all}"


def test_empty_bytes_are_a_request_for_a_call_that_takes_bytes():
    assert encode_request(StreamCall("upload", bytes, int), b"")[2] == b'""'


def test_a_request_for_a_call_that_takes_none_is_refused_instead_of_dropped():
    with pytest.raises(TypeError, match="request"):
        encode_request(StreamCall("count", None, int), 5)


def double(number):
    return 2 * number


async def double_async(number):
    return 2 * number


@wraps(double)
async def async_around_plain(number):
    return double(number)


@wraps(double_async)
def plain_around_async(number):
    return double_async(number)


@pytest.mark.parametrize("function", [async_around_plain, plain_around_async])
async def test_a_decorated_handler_works_if_either_layer_is_async(function):
    handler = as_handler(Call("double", int, int), function, is_async=True)
    assert await handler(SimpleNamespace(payload=b"2")) == b"4"


def test_the_default_of_a_read_beats_the_declared_one_but_not_a_value():
    limit = SharedValue("limit", int, default=1)
    values = {}

    class Shared(TypedShared):
        _get = values.get

    assert Shared().get(limit, 2) == 2
    values["limit"] = b"3"
    assert Shared().get(limit, 2) == 3


# -- discarded topics ---------------------------------------------------------------------

ROOM = Topic("room/{name}", int)


class Messages:
    """A subscription for bytes, whose messages the test queues."""

    def __init__(self):
        self._queue = SimpleNamespace(items=deque())

    def put(self, room, payload):
        self._queue.items.append(SimpleNamespace(topic=f"room/{room}", sender="b", payload=payload))

    def discard(self, name):
        pass

    def __next__(self):
        return self._queue.items.popleft()


def subscribe(inner):
    return TypedMessages(inner, [ROOM.of(name=name) for name in "abc"], print)


def test_an_unread_message_outlasts_the_discarding_of_its_topic_and_of_another():
    inner = Messages()
    messages = subscribe(inner)
    inner.put("a", b"1")
    messages.discard(ROOM.of(name="a"))
    messages.discard(ROOM.of(name="b"))
    assert next(messages).value == 1


def test_a_late_message_on_a_forgotten_topic_is_skipped():
    inner = Messages()
    messages = subscribe(inner)
    messages.discard(ROOM.of(name="a"))
    messages.discard(ROOM.of(name="b"))
    inner.put("a", b"1")
    inner.put("c", b"2")
    assert next(messages).value == 2
