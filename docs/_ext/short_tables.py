"""The short tables that the code computes, and that ``tests/project/copies.py`` writes into pages.

Each function yields rows of Markdown, starting with the header. Does not import Sphinx.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from inspect import getdoc

import precedence
from docstrings import as_markdown
from timing import graded_rows, scale_rows, suspicion_rows

from trio_gossip._bootstrap.options.table import OPTIONS
from trio_gossip.testing.checkers.catalogue import ALL
from trio_gossip.testing.scenarios.kinds import KINDS

_FIRST_OPTIONS = ("join", "key", "keyring", "cluster", "store", "bind", "advertise", "name", "tag")


def _suspicion_timeouts() -> Iterator[list[str]]:
    yield ["N", "no confirmation", "one", "two"]
    yield from suspicion_rows()


def _timeouts_by_evidence() -> Iterator[list[str]]:
    yield ["class", "no confirmation", "one", "two", "N = 2"]
    yield from graded_rows()


def _cluster_sizes() -> Iterator[list[str]]:
    yield ["N", "transmissions of each update", "seconds between push/pulls"]
    yield from scale_rows()


def _checkers() -> Iterator[list[str]]:
    """Yield the simulator's checkers, with the summaries from their docstrings."""
    yield ["Checker", "Invariant"]
    for checker in ALL:
        summary = getdoc(checker).partition("\n\n")[0]
        yield [f"`{checker.name}`", as_markdown(summary)]


def _steps() -> Iterator[list[str]]:
    """Yield the kinds of step that a scenario can contain."""
    yield ["kind", "what happens", "excused"]
    for kind in KINDS.values():
        yield [f"`{kind.name}`", as_markdown(kind.about), kind.excused.value]


def _variables() -> Iterator[list[str]]:
    """Yield the environment variables, with the common ones first, and those for agents last."""
    yield ["Variable", "Value", "Meaning"]
    by_name = {option.name: option for option in OPTIONS}
    first = [by_name.pop(name) for name in _FIRST_OPTIONS]
    others = sorted(by_name.values(), key=lambda option: not option.is_for_programs)
    for option in first + others:
        value = f"`{option.metavar.replace('|', ' | ')}`" if option.metavar else "boolean"
        yield [f"`{option.variable}`", value, _meaning_of(option)]


def _meaning_of(option) -> str:
    """Return an option's help, with variables in place of flags."""
    variables = {f"--{other.name}": other.variable for other in OPTIONS}
    meaning = option.help.replace("Repeatable", "A list")
    meaning = re.sub(r"--[a-z-]+", lambda flag: variables.get(flag[0], flag[0]), meaning)
    meaning = re.sub(r"--[a-z-]+|TRIO_\w+|\{\w+\}", r"`\g<0>`", meaning)
    return meaning if option.is_for_programs else f"{meaning} For agents only."


TABLES = {
    "checkers": _checkers,
    "cluster sizes": _cluster_sizes,
    "precedence": precedence.table,
    "steps": _steps,
    "suspicion timeouts": _suspicion_timeouts,
    "timeouts by evidence": _timeouts_by_evidence,
    "variables": _variables,
}
