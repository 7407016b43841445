"""Finding the conditions of a source file, and wrapping each in a switch.

To *remove* a condition is to replace its value. A term of ``and`` becomes true, and a term of
``or`` false. The whole test of an ``if`` becomes false. Unless its block is an early exit, it also
becomes true in a second trial, since the reason may lie in the block or in the restriction.
"""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections import Counter
from typing import NamedTuple

_EXITS = (ast.Return, ast.Raise, ast.Continue, ast.Break)
_PREDICATE = re.compile(r"\b_?(is|has|can|may|must|was)_")
_DIRECTIVE = re.compile(r"# (noqa|pyright|type|pragma|fmt)\b|# --")


class Condition(NamedTuple):
    """One removal of a condition.

    Attributes:
        name: Identifies it by its function and its code, so it outlasts changes elsewhere.
        node: The expression.
        value: What replaces its value.
        comment: The comments of its statement.
    """

    name: str
    path: str
    node: ast.expr
    value: bool
    comment: str


def find_conditions(path: str, source: str) -> list[Condition]:
    """Return the conditions in the functions of a file, outer ones before those within them."""
    comments = _Comments(source)
    repeats = Counter()
    found = []
    for function, statement in _statements(ast.parse(source), ""):
        for node, value in _removals(statement):
            name = f"{path} {function}: {ast.unparse(node)} -> {value}"
            repeats[name] += 1
            if repeats[name] > 1:
                name += f" ({repeats[name]})"
            found.append(Condition(name, path, node, value, comments.of(statement, node)))
    return found


def _statements(parent: ast.AST, function: str):
    """Yield each statement that is within a function, with the innermost function's name."""
    for child in ast.iter_child_nodes(parent):
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _statements(child, child.name)
        elif not isinstance(child, ast.expr):
            if function and isinstance(child, ast.stmt):
                yield function, child
            yield from _statements(child, function)


def _removals(statement: ast.stmt):
    """Yield each expression of a statement that decides something, with its replacement."""
    if isinstance(statement, ast.Assert):
        return
    if isinstance(statement, ast.If):
        yield statement.test, False
        if not isinstance(statement.body[-1], _EXITS):
            yield statement.test, True
    own_parts = [part for part in ast.iter_child_nodes(statement) if isinstance(part, ast.expr)]
    is_test = isinstance(statement, ast.If | ast.While)
    for node in (node for part in own_parts for node in _walk(part)):
        if isinstance(node, ast.BoolOp) and (is_test or _is_truth_value(node, statement)):
            terms = [term for term in node.values if not isinstance(term, ast.Constant)]
            yield from ((term, isinstance(node.op, ast.And)) for term in terms)
        elif isinstance(node, ast.IfExp):
            yield from ((node.test, False), (node.test, True))
        elif isinstance(node, ast.comprehension):
            yield from ((test, True) for test in node.ifs)


def _walk(node: ast.AST):
    """Walk an expression, except its f-strings, whose positions Python 3.11 does not know."""
    if not isinstance(node, ast.JoinedStr):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from _walk(child)


def _is_truth_value(operation: ast.BoolOp, statement: ast.stmt) -> bool:
    """Tell ``is_late = a or b`` from ``name = given or default``, which is no condition."""
    compares = any(isinstance(term, ast.Compare | ast.UnaryOp) for term in operation.values)
    return compares or bool(_PREDICATE.search(ast.unparse(statement)))


class _Comments:
    """The comments of a file, by line."""

    def __init__(self, source: str) -> None:
        tokens = tokenize.generate_tokens(io.StringIO(source).readline)
        comments = [token for token in tokens if token.type == tokenize.COMMENT]
        self._texts = {
            token.start[0]: token.string.lstrip("# ")
            for token in comments
            if not _DIRECTIVE.match(token.string)
        }
        self._alone = {token.start[0] for token in comments if token.line.lstrip()[0] == "#"}

    def of(self, statement: ast.stmt, condition: ast.expr) -> str:
        """Return the comments above a statement, within it, and at the start of its block."""
        first = statement.lineno
        while first - 1 in self._alone:
            first -= 1
        has_block = isinstance(statement, ast.If | ast.While | ast.For)
        last = statement.body[0].lineno if has_block else condition.end_lineno
        if isinstance(statement, ast.Assign | ast.Return):
            last = statement.end_lineno
        return " ".join(self._texts[at] for at in range(first, last + 1) if at in self._texts)


def with_switches(source: str, numbered: list[tuple[int, Condition]]) -> str:
    """Return the source with a switch around each of its conditions. Line numbers stay."""
    insertions = []
    for number, condition in numbered:
        node = condition.node
        start = (node.lineno, node.col_offset)
        end = (node.end_lineno, node.end_col_offset)
        # Of the switches that open at one place, that of the longest expression has to come first.
        nesting = (-node.end_lineno, -node.end_col_offset)
        insertions.append((start, nesting, f"_guard({number}, {condition.value}, ("))
        insertions.append((end, (), "))"))
    lines = source.encode().split(b"\n")  # columns count bytes
    for (line, column), _, text in sorted(insertions, reverse=True):
        old = lines[line - 1]
        lines[line - 1] = old[:column] + text.encode() + old[column:]
    return b"\n".join(lines).decode()
