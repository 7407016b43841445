"""The tables of all settings and counters, which ``tests/project/copies.py`` writes.

Each table is a function that yields rows of Markdown, starting with the header. The rows must be
the same on every Python and platform, because they are committed. Does not import Sphinx.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import attrs
from bounds import documented_settings, meanings, spell
from docstrings import as_markdown

from trio_gossip import Config, Versions
from trio_gossip._model.config.settings import ON_MEMBERLIST, PROFILES


def _settings() -> Iterator[list[str]]:
    yield ["Setting", "Default", "In other profiles", "Meaning"]
    fields = attrs.fields_dict(Config)
    configs = {profile: getattr(Config, profile)(name="x") for profile in PROFILES}
    for name, meaning in documented_settings().items():
        values = {
            profile: _setting_value(getattr(config, name)) for profile, config in configs.items()
        }
        others = [
            f"{profile}: {value}" for profile, value in values.items() if value != values["lan"]
        ]
        is_required = fields[name].default is attrs.NOTHING
        default = "required in a `Config`" if is_required else values["lan"]
        yield [f"`{name}`", default, ", ".join(others), as_markdown(meaning)]


def _defaults_on_other_wires() -> Iterator[list[str]]:
    yield ["Setting", "Default"]
    for name, value in ON_MEMBERLIST.items():
        yield [f"`{name}`", _setting_value(value)]


def _setting_value(value: object) -> str:
    """Format a number for readers, and any other value as a program would write it."""
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if is_number:
        return spell(value)
    if value == Versions():
        return "`Versions()`"  # its six fields would widen the whole column
    return f"`{value!r}`".replace("'", '"')


def _counters(theme: str) -> Iterator[list[str]]:
    yield ["Counter", "Meaning"]
    for names, meaning in meanings()[theme].items():
        spans = [f"`{name}`" for name in names.split(", ")]
        yield [", ".join(spans), as_markdown(meaning)]


TABLES = {
    "settings": _settings,
    "defaults on other wires": _defaults_on_other_wires,
    **{f"counters: {theme}": partial(_counters, theme) for theme in meanings()},
}
