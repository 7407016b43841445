"""The declarations of streaming calls, applied to requests and to generator functions."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import inspect
from contextlib import closing
from typing import TYPE_CHECKING, Any

from trio_gossip._api.typed.calls import as_declaration, check_arguments, load_request
from trio_gossip._api.typed.declarations import BaseCall, Call, StreamCall
from trio_gossip._runtime.rpc.streaming import close_generator

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Generator

    from trio_gossip._runtime.rpc.server import Question


def encode_request(name: Any, request: Any) -> tuple[BaseCall[Any, Any] | None, str, bytes]:
    """Return a stream's declaration if it has one, its handler's name, and its payload."""
    if isinstance(name, Call):
        raise TypeError(f"{name!r} has one response: use ask, or declare a StreamCall")
    call = as_declaration(name)
    if call is None:
        return None, name, request
    return call, call.name, call._dump_request(request)


def is_streaming(name: object, function: object) -> bool:
    """Return whether a handler yields its response, or is declared to."""
    yields = inspect.isasyncgenfunction(function) or inspect.isgeneratorfunction(function)
    return yields or isinstance(name, StreamCall)


def as_generator(name: object, function: Any, *, is_async: bool) -> Callable[[Question], Any]:
    """Return a handler as a generator function of bytes. Raise TypeError if it cannot be one."""
    what = f"the handler of {name!r}"
    if isinstance(name, Call):
        raise TypeError(f"{what} yields, so it needs a StreamCall")
    is_generator = inspect.isasyncgenfunction if is_async else inspect.isgeneratorfunction
    inner = inspect.unwrap(function)  # a decorator's wrapper may only return the generator
    if not (is_generator(function) or is_generator(inner)):
        kind = "an async" if is_async else "a plain"
        raise TypeError(f"{what} must be {kind} generator function")
    check_arguments(what, function)
    if (call := as_declaration(name)) is None:
        plain: Callable[[Question], Any] = function
        return plain

    # These are no for loops, so that only the handler's own errors can count as declared.
    def in_thread(question: Question) -> Generator[bytes]:
        with closing(function(load_request(call, question))) as items:
            while True:
                try:
                    item = next(items)
                except StopIteration:
                    return
                except Exception as error:
                    call._raise_if_declared(error)
                    raise
                yield call._response.dump_result(item)

    async def in_task(question: Question) -> AsyncGenerator[bytes]:
        items = function(load_request(call, question))
        try:
            while True:
                try:
                    item = await anext(items)
                except StopAsyncIteration:
                    return
                except Exception as error:
                    call._raise_if_declared(error)
                    raise
                yield call._response.dump_result(item)
        finally:
            await close_generator(items)

    return in_task if is_async else in_thread
