"""Default values for the signatures of attrs classes. Does not import Sphinx."""

from __future__ import annotations

import inspect
from pkgutil import resolve_name
from typing import Any

import attrs


def show_values(function: Any) -> None:
    """Put the real default values into the signature of an ``__init__`` that attrs generated.

    Sphinx shows the source of such a method, which has an internal expression of attrs for each
    default. Other functions are left unchanged.
    """
    class_name, _, method = getattr(function, "__qualname__", "").rpartition(".")
    if method != "__init__" or "<locals>" in class_name:
        return
    owner = resolve_name(f"{function.__module__}:{class_name}")
    if not attrs.has(owner):
        return
    defaults = {field.alias: _value(field.default) for field in attrs.fields(owner)}
    signature = inspect.signature(function)
    parameters = [
        each if each.default is each.empty else each.replace(default=defaults[name])
        for name, each in signature.parameters.items()
    ]
    function.__signature__ = signature.replace(parameters=parameters)


def _value(default: Any) -> Any:
    return default.factory() if isinstance(default, attrs.Factory) else default
