"""The forms that a handler may have, and those that are refused when it is registered."""

from functools import partial, wraps
from types import SimpleNamespace

import pytest

from tests.api.typed.backends import EACH_BACKEND, collect, get, run
from tests.api.typed.models import A_USER, USER_BY_NAME, User
from trio_gossip import BlockingCluster, Call, StreamCall
from trio_gossip._api.typed.calls import as_handler
from trio_gossip._api.typed.streams import as_generator

__all__ = ["run"]  # a fixture

FIND = Call("find", int, User)
LIST = StreamCall("list", int, User)


def plain(user_id, fields):
    return fields | {"user_id": user_id}


async def coroutine(user_id, fields):
    return plain(user_id, fields)


def generator(user_id, fields):
    yield plain(user_id, fields)


async def async_generator(user_id, fields):
    yield plain(user_id, fields)


class Directory:
    def plain(self, user_id):
        return plain(user_id, USER_BY_NAME)

    async def coroutine(self, user_id):
        return plain(user_id, USER_BY_NAME)

    def generator(self, user_id):
        yield plain(user_id, USER_BY_NAME)

    async def async_generator(self, user_id):
        yield plain(user_id, USER_BY_NAME)


class Named:
    """A decorator that is an object, and has the name of its function."""

    def __init__(self, function):
        self.__name__ = function.__name__
        self._function = function

    def __call__(self, request):
        return self._function(request)


def passing(function):
    """Decorate a function of any kind with a plain one."""

    @wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


def injecting(function):
    """Decorate a function so that its wrapper supplies the second argument."""

    @wraps(function)
    def wrapper(user_id):
        return function(user_id, USER_BY_NAME)

    return wrapper


@wraps(plain)
async def awaitable_around_plain(user_id):
    return plain(user_id, USER_BY_NAME)


@wraps(coroutine)
def plain_around_coroutine(user_id):
    return plain(user_id, USER_BY_NAME)


@wraps(plain)
def generator_around_plain(user_id):
    yield plain(user_id, USER_BY_NAME)


@wraps(coroutine)
async def generator_around_coroutine(user_id):
    yield await coroutine(user_id, USER_BY_NAME)


def forms_of(function):
    method = getattr(Directory(), function.__name__)
    with_fields = partial(function, fields=USER_BY_NAME)
    return {
        "method": method,
        "wrapped method": passing(method),
        "partial": with_fields,
        "wrapped partial": passing(with_fields),
        "with an injected argument": injecting(function),
        "wrapped twice": passing(injecting(function)),
    }


def call_handlers(*, is_async):
    function = coroutine if is_async else plain
    return forms_of(function) | {
        "lambda": lambda user_id: function(user_id, USER_BY_NAME),
        "object": Named(injecting(function)),
        "around another kind": awaitable_around_plain if is_async else plain_around_coroutine,
    }


def stream_handlers(*, is_async):
    return forms_of(async_generator if is_async else generator) | {
        "around another kind": generator_around_coroutine if is_async else generator_around_plain
    }


@EACH_BACKEND
def test_each_form_of_a_handler_answers_and_is_returned_by_the_decorator(run):
    async def scene(a, b):
        is_async = not isinstance(b, BlockingCluster)
        for name, handler in call_handlers(is_async=is_async).items():
            call = Call(name, int, User)
            assert b.answers(call)(handler) is handler
            assert await get(a.ask("b", call, 7)) == A_USER, name
        for name, handler in stream_handlers(is_async=is_async).items():
            call = StreamCall(f"{name} stream", int, User)
            assert b.answers(call)(handler) is handler
            assert await collect(a, "stream", "b", call, 7) == [A_USER], name

    run(scene)


def test_each_form_of_a_handler_for_a_thread_answers():
    question = SimpleNamespace(payload=b"7")
    for name, handler in call_handlers(is_async=False).items():
        payload = as_handler(FIND, handler, is_async=False)(question)
        assert FIND._response.load(payload) == A_USER, name
    for name, handler in stream_handlers(is_async=False).items():
        (payload,) = as_generator(LIST, handler, is_async=False)(question)
        assert LIST._response.load(payload) == A_USER, name


@pytest.mark.parametrize(
    ("adapt", "call", "handler", "is_async", "message"),
    [
        (as_handler, FIND, 7, True, "must be a function, not int"),
        (as_handler, FIND, plain, True, "must be an async function"),
        (as_handler, FIND, passing(plain), True, "must be an async function"),
        (as_handler, FIND, Directory().plain, True, "must be an async function"),
        (as_handler, FIND, coroutine, False, "must be a plain function"),
        (as_handler, FIND, coroutine, True, "must take one argument"),
        (as_generator, FIND, async_generator, True, "needs a StreamCall"),
        (as_generator, LIST, coroutine, True, "must be an async generator"),
        (as_generator, LIST, passing(generator), True, "must be an async generator"),
        (as_generator, LIST, passing(async_generator), False, "must be a plain generator"),
        (as_generator, LIST, generator, False, "must take one argument"),
    ],
)
def test_a_handler_that_cannot_work_is_refused(adapt, call, handler, is_async, message):
    with pytest.raises(TypeError, match=message):
        adapt(call, handler, is_async=is_async)
