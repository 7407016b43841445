"""Default values for the signatures of attrs classes. Does not import Sphinx."""

from __future__ import annotations

import inspect
from typing import Any

import attrs


def show_values(function: Any) -> None:
    """Put the real default values into the signature of an ``__init__`` that attrs generated.

    The source of such a method has ``attr_dict['size'].default``, or ``NOTHING`` for a field with a
    factory. Other functions are left unchanged.
    """
    fields = getattr(function, "__globals__", {}).get("attr_dict", {}).values()
    if not fields:
        return
    defaults = {field.alias: _value(field.default) for field in fields}
    signature = inspect.signature(function)
    parameters = [
        each if each.default is each.empty else each.replace(default=defaults[name])
        for name, each in signature.parameters.items()
    ]
    function.__signature__ = signature.replace(parameters=parameters)


def _value(default: Any) -> Any:
    return default.factory() if isinstance(default, attrs.Factory) else default
