"""Parsing of ``--set NAME=VALUE`` into fields of :class:`~trio_gossip.Config`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip._bootstrap.options.option import hint, normalized, spellings
from trio_gossip._bootstrap.options.text import split_items, split_pairs
from trio_gossip._bootstrap.options.values import boolean
from trio_gossip._model.config.settings import Config
from trio_gossip._util.variables import unquoted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._bootstrap.options.option import Option

SETTINGS: Final = {name: str(field.type) for name, field in attrs.fields_dict(Config).items()}
"""The type annotation of each ``Config`` field, as a string."""


class OwnOptionError(ValueError):
    """A setting that is given as a ``NAME=VALUE`` pair, although it has an option of its own."""

    def __init__(self, name: str, option: Option) -> None:
        super().__init__(f"{name} has its own option: use {_spell(option)}")
        self.option = option


def parse_settings(text: str, options: Sequence[Option]) -> dict[str, Any]:
    """Parse one or more ``NAME=VALUE`` pairs. If a name repeats, its last value wins.

    A setting with its own entry in ``options`` is rejected, because the option may affect more.

    Raises:
        ValueError: A setting is unknown or not settable here, or a value has the wrong type.
    """
    settings: dict[str, Any] = {}
    for pair in split_pairs(text.rstrip(",; ")):
        written, equals, value = pair.partition("=")
        name = normalized(written)
        if not equals:
            raise ValueError(f"{pair!r} must be NAME=VALUE, such as floor_silent=6")
        if name not in SETTINGS:
            known = spellings(options, _spell) | {setting: repr(setting) for setting in SETTINGS}
            raise ValueError(f"unknown setting {written!r}{hint(name, known)}")
        for option in options:
            if option.key == name:
                raise OwnOptionError(name, option)
        if "Callable" in SETTINGS[name]:
            raise ValueError(f"{name} is a function: only a program can set it")
        settings[name] = _value(name, SETTINGS[name], unquoted(value.strip()))
    return settings


def _spell(option: Option) -> str:
    """Return how a user gives an option. A secret has only a variable."""
    return option.variable if option.is_secret else f"--{option.name} or {option.variable}"


def _value(name: str, annotation: str, text: str) -> Any:
    """Convert ``text`` to the type that the annotation of the setting ``name`` starts with."""
    if annotation.endswith("| None") and text.lower() == "none":
        return None
    if annotation.startswith("tuple["):
        item_annotation = annotation.removeprefix("tuple[")
        return tuple(_value(name, item_annotation, item) for item in split_items(text))
    for type_name, parse, wanted in (
        ("bool", boolean, "true or false"),
        ("int", int, "an integer"),
        ("float", float, "a number, such as 2.5"),
    ):
        if annotation.startswith(type_name):
            try:
                # ``boolean`` reads an empty text as false. Here, a missing value is an error.
                return parse(text or "?")
            except ValueError:
                # Otherwise, the next attempt after "200ms" would be "200".
                unit = "; times are in seconds" if parse is float else ""
                raise ValueError(f"{name} must be {wanted}, not {text!r}{unit}") from None
    return text.lower()
