"""The ``transport`` argument of ``open_member``: a function that opens the program's transport."""

from __future__ import annotations

from functools import partial
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, Final, cast

import trio

from trio_gossip._model.errors import ConfigError
from trio_gossip.transport import Transport

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping


_EXPECTED: Final = (
    "transport must be an async function that opens a Transport,"
    " such as partial(open_my_transport, path)"
)


def replaced_arguments(arguments: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the names of the arguments that cannot apply to a member with these ``arguments``."""
    return () if arguments.get("transport") is None else ("bind",)


def check_transport(explicit: Mapping[str, Any]) -> None:
    """Raise if the explicit ``transport`` cannot be called, or rules out another argument."""
    opener = explicit.get("transport")
    if opener is not None and not callable(opener):
        raise TypeError(f"{_EXPECTED}, not {type(opener).__name__}")
    for argument in replaced_arguments(explicit):
        if argument in explicit:
            raise ConfigError(
                f"pass either {argument} or transport, not both: a transport has its own address"
            )


async def open_own_transport(opener: Callable[[], object]) -> Transport:
    """Call the program's function, and return its transport, which the caller must close."""
    # Only the result shows whether a function is async: a lambda may return a coroutine.
    opening = opener()
    if not isawaitable(opening):
        await _discard(opening)
        raise TypeError(f"{_EXPECTED}, but it is not async: it returned {type(opening).__name__}")
    opened: object = await opening
    if not isinstance(opened, Transport):
        await _discard(opened)
        raise TypeError(f"{_EXPECTED}, but it returned {type(opened).__name__}")
    return cast("Transport", opened)


async def _discard(result: object) -> None:
    """Close a result that the member cannot use, since the program has no reference to it."""
    if isinstance(result, trio.abc.AsyncResource):
        await trio.aclose_forcefully(result)


def comparable_opener(value: object) -> object:
    """Return a value that is equal for two partials with the same function and arguments.

    The arguments may be partials too, as when a wrapper is given the opener of its inner transport.
    """
    if not isinstance(value, partial):
        return value
    arguments = [comparable_opener(argument) for argument in value.args]
    keywords = {name: comparable_opener(argument) for name, argument in value.keywords.items()}
    return (partial, comparable_opener(value.func), arguments, keywords)
