"""The two ends of a typed call, around the methods and handlers for bytes."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

from trio_gossip._api.typed.declarations import BaseCall, Call, StreamCall
from trio_gossip._model.errors import AnswerError
from trio_gossip._runtime.callbacks import call_async
from trio_gossip._runtime.rpc.context import InvalidRequestError
from trio_gossip._util.signatures import signature_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from trio_gossip._runtime.rpc.server import Question


def as_declaration(name: object) -> BaseCall[Any, Any] | None:
    """Return an argument if it is a declaration, and None if it may be a name."""
    return name if isinstance(name, BaseCall) else None  # pyright: ignore[reportUnknownVariableType]


def as_call(name: object) -> Call[Any, Any] | None:
    """Return the declaration of a call with one response, or None for what may be a name."""
    if isinstance(name, StreamCall):
        raise TypeError(f"{name!r} yields items: use stream, stream_any or stream_owner")
    return name if isinstance(name, Call) else None  # pyright: ignore[reportUnknownVariableType]


def ask_blocking(
    call: Call[Any, Any], ask: Callable[[], bytes], on_unfit: Callable[[str], None]
) -> Any:
    """Make a call, and return its decoded response or raise its declared error."""
    try:
        payload = ask()
    except AnswerError as error:
        raise call._as_declared(error) from None
    return call._load_response(payload, on_unfit)


async def ask_async(
    call: Call[Any, Any], ask: Callable[[], Awaitable[bytes]], on_unfit: Callable[[str], None]
) -> Any:
    """Await a call, as :func:`ask_blocking` makes it."""
    try:
        payload = await ask()
    except AnswerError as error:
        raise call._as_declared(error) from None
    return call._load_response(payload, on_unfit)


def as_handler(
    call: BaseCall[Any, Any], function: Any, *, is_async: bool
) -> Callable[[Question], Any]:
    """Wrap a handler of typed values as one of bytes. Raise TypeError if it cannot be one."""
    _check_handler(call, function, is_async=is_async)

    def in_thread(question: Question) -> bytes:
        request = load_request(call, question)
        try:
            response = function(request)
        except Exception as error:
            call._raise_if_declared(error)
            raise
        return call._response.dump_result(response)

    async def in_task(question: Question) -> bytes:
        request = load_request(call, question)
        try:
            response = await call_async(function, request)
        except Exception as error:
            call._raise_if_declared(error)
            raise
        return call._response.dump_result(response)

    return in_task if is_async else in_thread


def load_request(call: BaseCall[Any, Any], question: Question) -> Any:
    """Decode a request, or raise the error that blames the caller."""
    try:
        return call._request.load(question.payload)
    except ValueError as error:
        raise InvalidRequestError(str(error)) from None


def _check_handler(call: BaseCall[Any, Any], function: Any, *, is_async: bool) -> None:
    """Raise TypeError if a function is certain not to work as the handler of a call."""
    what = f"the handler of the call {call.name!r}"
    if not callable(function):
        raise TypeError(f"{what} must be a function, not {type(function).__name__}")
    inner = inspect.unwrap(function)
    if not is_async and inspect.iscoroutinefunction(function):
        raise TypeError(f"{what} must be a plain function, because it runs in a thread")
    # A lambda, a callable object or the wrapper of an async function may return an awaitable.
    is_coroutine = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(inner)
    is_plain = inspect.isroutine(inner) and not is_coroutine
    # A callable object that has __get__ counts as a routine, but need not have a name.
    is_named = getattr(inner, "__name__", "<lambda>") != "<lambda>"
    if is_async and is_plain and is_named:
        raise TypeError(f"{what} must be an async function")
    check_arguments(what, function)


def check_arguments(what: str, function: Any) -> None:
    """Raise TypeError unless a handler can be called with a request."""
    try:
        signature = signature_of(function, follow_wrapped=False)
    except ValueError:  # a built-in function may have no signature
        return
    try:
        signature.bind(None)
    except TypeError:
        raise TypeError(f"{what} must take one argument, the request") from None
