"""Formatting of function signatures for the API pages. Does not import Sphinx."""

from __future__ import annotations

import inspect
from collections.abc import Callable


def async_prefix(function: Callable[..., object]) -> str:
    """Return ``"async "``, ``"async with "`` or ``""``, according to how a function is called."""
    if inspect.iscoroutinefunction(function):
        return "async "
    # The methods of BlockingCluster wrap async ones too, so only a wrapped generator counts.
    if hasattr(function, "__wrapped__") and inspect.isasyncgenfunction(inspect.unwrap(function)):
        return "async with "
    return ""


def short_signature(name: str, function: Callable[..., object]) -> str:
    """Return a signature without types and defaults, such as ``async join(seeds, *, remember)``."""
    parameters = [
        each.replace(annotation=each.empty, default=each.empty)
        for each in inspect.signature(function).parameters.values()
        if each.name != "self"
    ]
    return f"{async_prefix(function)}{name}{inspect.Signature(parameters)}"
