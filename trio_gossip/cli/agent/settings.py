"""Parsing of ``--set NAME=VALUE`` into fields of :class:`~trio_gossip.Config`."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable
from typing import Any, Final

import attrs
import click

from trio_gossip._model.config.settings import Config

OPTIONS: Final = {
    "name": "name",
    "cluster": "cluster",
    "advertise": "advertise",
    "meta": "meta",
    "tags": "tag",
    "wire": "wire",
    "versions": "user-versions",
    "detector": "detector",
    "packet_bytes_max": "packet-limit",
}
"""Settings that have a dedicated option, which may affect more than the setting itself."""

_KINDS: Final = {name: str(field.type) for name, field in attrs.fields_dict(Config).items()}
"""The type annotation of each ``Config`` field, as a string."""


def is_setting(name: str) -> bool:
    """Return whether ``Config`` has a field called ``name``."""
    return _normalize(name) in _KINDS


def _normalize(name: str) -> str:
    return name.strip().lower().replace("-", "_")


class Setting(click.types.StringParamType):
    """An option type for ``NAME=VALUE``, which is returned unchanged."""

    name = "setting"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Validate the name and the value."""
        settings_of([value])
        return value


def settings_of(texts: Iterable[str]) -> dict[str, Any]:
    """Parse ``NAME=VALUE`` strings. If a name repeats, its last value wins.

    Raises:
        click.BadParameter: A setting is unknown or not settable here, or a value has the wrong
            type.
    """
    settings: dict[str, Any] = {}
    for text in texts:
        written, equals, value = text.partition("=")
        name = _normalize(written)
        if not equals:
            raise click.BadParameter(f"{text!r} must be NAME=VALUE, such as floor_silent=6")
        if name not in _KINDS:
            near = difflib.get_close_matches(name, _KINDS, 1)
            hint = f"; did you mean {near[0]!r}?" if near else ""
            raise click.BadParameter(f"unknown setting {written!r}{hint}")
        if name in OPTIONS:
            raise click.BadParameter(f"{name} has its own option: use --{OPTIONS[name]}")
        if "Callable" in _KINDS[name]:
            raise click.BadParameter(f"{name} is a function: only a program can set it")
        settings[name] = _value(name, _KINDS[name], value.strip())
    return settings


def _value(name: str, kind: str, text: str) -> Any:
    if kind.endswith("| None") and text.lower() == "none":
        return None
    if kind.startswith("tuple["):
        parts = re.findall(r"""[^\s,\[\]"']+""", text)
        return tuple(_value(name, kind.removeprefix("tuple["), each) for each in parts)
    for start, reader, wanted in (
        ("bool", click.BOOL, "true or false"),
        ("int", click.INT, "an integer"),
        ("float", click.FLOAT, "a number, such as 2.5"),
    ):
        if kind.startswith(start):
            try:
                return reader(text or "?")
            except click.BadParameter:
                raise click.BadParameter(f"{name} must be {wanted}, not {text!r}") from None
    return text.lower()
