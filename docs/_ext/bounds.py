"""Lookup of the constants, settings and counters that the manual names. Does not import Sphinx."""

from __future__ import annotations

import ast
import inspect
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from itertools import pairwise
from pathlib import Path

import attrs

from trio_gossip._model.config import detector, settings
from trio_gossip._model.config.settings import Config

ROOT = Path(__file__).resolve().parent.parent.parent
PACKAGES = (ROOT / "trio_gossip", ROOT / "transports" / "trio_gossip_transports")
COUNTERS = ROOT / "docs" / "counters.toml"
BOUND = re.compile(
    r"(_MAX|_KEPT|_BURST|_RATE|_PER_SECOND|_AT_ONCE|BACKLOG|WINDOW|TRIES)$|\.HELD_"
    r"|^(?!trio_gossip\.testing).*\.[A-Z]\w*_(SECONDS|MS)$",
    re.IGNORECASE,
)
"""Pattern for the names of limits. Durations count as limits, except private ones and those of the
test kit.
"""


def bound(name: str) -> str:
    """Return the formatted value of a constant or a ``Config`` field.

    A constant is named by its full import path.

    Raises:
        LookupError: there is no such constant or field.
    """
    if name.startswith("Config."):
        field = name.removeprefix("Config.")
        fields = {each.name: each for each in attrs.fields(Config)}
        if field not in fields:
            raise LookupError(f"Config has no field {field}")
        return spell(fields[field].default)
    module, _, constant = name.rpartition(".")
    try:
        value = getattr(import_module(module), constant)
    except (ImportError, AttributeError, ValueError) as error:
        raise LookupError(f"there is no constant {name}") from error
    return spell(value)


def spell(value: object) -> str:
    """Format a value for readers, abbreviating large powers of two and multiples of 1024."""
    if type(value) is int and value >= 2**32:
        power = value.bit_length() - 1
        if value == 2**power:
            return f"2^{power}"
    if isinstance(value, int) and value >= 2**20 and value % 2**20 == 0:
        return f"{value // 2**20} Mi"
    if type(value) is int and value >= 2**16 and value % 2**10 == 0:
        return f"{value // 2**10} Ki"
    return f"{value:,}" if isinstance(value, int) and value >= 1000 else str(value)


COUNTING = ("increment", "bump")
"""Names of the methods that add to a counter."""


def limits() -> dict[str, str]:
    """Return the docstring of each limit in both packages, or an empty string if it has none."""
    found = {f"Config.{name}": meaning for name, meaning in documented_settings().items()}
    for module, tree in _modules():
        found |= {f"{module}.{name}": meaning for name, meaning in _docstrings(tree.body)}
    return {name: meaning for name, meaning in found.items() if BOUND.search(name)}


def documented_settings() -> dict[str, str]:
    """Return the docstring of each field of ``Config``, without parsing the whole source."""
    found: dict[str, str] = {}
    for module in (settings, detector):
        for node in ast.parse(inspect.getsource(module)).body:
            if isinstance(node, ast.ClassDef) and node.name in ("Config", "DetectorConfig"):
                found.update(_docstrings(node.body))
    return found


def _docstrings(body: list[ast.stmt]) -> Iterator[tuple[str, str]]:
    """Yield each name that a module or a class assigns, with its docstring as one line."""
    for node, after in pairwise([*body, ast.Pass()]):
        targets = [node.target] if isinstance(node, ast.AnnAssign) else []
        targets += node.targets if isinstance(node, ast.Assign) else []
        meaning = _texts(after.value) if isinstance(after, ast.Expr) else ()
        for target in targets:
            if isinstance(target, ast.Name):
                yield target.id, " ".join("".join(meaning).split())


@cache
def meanings() -> dict[str, dict[str, str]]:
    """Return the descriptions of the engine's counters, by theme and by comma-separated names."""
    return tomllib.loads(COUNTERS.read_text("utf-8"))


@cache
def counters() -> frozenset[str]:
    """Return the engine's counter names, with ``{}`` for each part computed at run time."""
    found: set[str] = set()
    calls = [node for _, tree in _modules() for node in ast.walk(tree) if _is_call(node)]
    counting = {*COUNTING, *_functions_that_count_by_an_argument()}
    for call in calls:
        if _name(call.func) in counting:
            for argument in call.args:
                found |= _texts(argument)
    for _, tree in _modules():
        for node in ast.walk(tree):
            if isinstance(node, ast.Return) and node.value is not None:
                # These reasons are returned, and the caller increments the counter.
                texts = _texts(node.value)
                found |= {text for text in texts if text.startswith(("refused_", "asked_"))}
    return frozenset(found)


def _functions_that_count_by_an_argument() -> set[str]:
    """Return the functions that increment a counter whose name is one of their arguments."""
    return {
        function.name
        for _, tree in _modules()
        for function in ast.walk(tree)
        if isinstance(function, ast.FunctionDef) and function.name not in COUNTING
        for node in ast.walk(function)
        if _is_call(node) and _name(node.func) in COUNTING and node.args
        if ast.unparse(node.args[0]) in {argument.arg for argument in function.args.args}
    }


@cache
def statistics() -> set[str]:
    """Return the field names of all statistics classes."""
    return {
        each.target.id
        for _, tree in _modules()
        for node in ast.walk(tree)
        if isinstance(node, ast.ClassDef) and node.name.endswith("Statistics")
        for each in node.body
        if isinstance(each, ast.AnnAssign) and isinstance(each.target, ast.Name)
    }


def decode_reasons() -> set[str]:
    """Return every reason for which the codec raises ``DecodeError``."""
    return {
        reason
        for module, tree in _modules()
        if module.startswith("trio_gossip.codec")
        for node in ast.walk(tree)
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "DecodeError"
        for reason in _texts(node.args[0])
    }


@cache
def _modules() -> tuple[tuple[str, ast.Module], ...]:
    """Return the name and syntax tree of each module in both packages."""
    found: list[tuple[str, ast.Module]] = []
    for package in PACKAGES:
        for path in sorted(package.rglob("[!.]*.py")):
            name = ".".join(path.relative_to(package.parent).with_suffix("").parts)
            found.append((name.removesuffix(".__init__"), ast.parse(path.read_text("utf-8"))))
    return tuple(found)


def _is_call(node: ast.AST) -> bool:
    return isinstance(node, ast.Call)


def _name(called: ast.expr) -> str:
    return ast.unparse(called).rpartition(".")[2]


def _texts(expression: ast.expr) -> set[str]:
    """Return the strings that an expression can evaluate to, with ``{}`` for computed parts."""
    if isinstance(expression, ast.Constant):
        return {expression.value} if isinstance(expression.value, str) else set()
    if isinstance(expression, ast.JoinedStr):
        parts = [str(p.value) if isinstance(p, ast.Constant) else "{}" for p in expression.values]
        return {"".join(parts)}
    if isinstance(expression, ast.IfExp):
        return _texts(expression.body) | _texts(expression.orelse)
    return set()


def is_counter(name: str) -> bool:
    """Return whether ``name`` is a counter, matches a computed one, or is a statistics field."""
    return any(
        re.fullmatch(re.escape(known).replace(r"\{\}", r"\w+"), name)
        for known in counters() | statistics()
    )
