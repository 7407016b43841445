"""Formatting of function signatures for the API pages. Does not import Sphinx."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from enum import Enum


def async_prefix(function: Callable[..., object]) -> str:
    """Return ``"async "``, ``"async with "`` or ``""``, according to how a function is called."""
    if inspect.iscoroutinefunction(function):
        return "async "
    # The methods of BlockingCluster wrap async ones too, so only a wrapped generator counts.
    if hasattr(function, "__wrapped__") and inspect.isasyncgenfunction(inspect.unwrap(function)):
        return "async with "
    if str(inspect.signature(function).return_annotation).startswith("AsyncBlock"):
        return "async with "
    return ""


def short_arguments(function: Callable[..., object]) -> str:
    """Return the arguments with defaults but without types, such as ``(key, count=1)``."""
    parameters = [
        each.replace(
            annotation=each.empty,
            default=each.default.value if isinstance(each.default, Enum) else each.default,
        )
        for each in inspect.signature(function).parameters.values()
        if each.name != "self"
    ]
    return str(inspect.Signature(parameters))


def describe_options(thing: object) -> list[str]:
    """Return a paragraph that names the keywords behind ``**options: Unpack[...]``, if any."""
    if not inspect.isfunction(thing):
        return []
    annotation = thing.__annotations__.get("options", "")
    if not str(annotation).startswith("Unpack["):
        return []
    options = inspect.unwrap(thing).__globals__[annotation.removeprefix("Unpack[")[:-1]]
    return ["", f"Options: {', '.join(f'``{name}``' for name in options.__annotations__)}.", ""]
