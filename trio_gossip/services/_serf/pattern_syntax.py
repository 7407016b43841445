"""A parser for the syntax of Go's ``regexp`` package, in which Serf's tag patterns are written."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from typing import Final, TypeAlias

import attrs

REPEAT_MAX: Final = 1000
"""Maximum repetition count in a tag pattern, with nested counts multiplied. A pattern with a higher
count matches no member, as in Go.
"""

NESTING_MAX: Final = 100
"""Maximum nesting depth of groups in a tag pattern. A deeper pattern is logged and does not
match.
"""


class PatternError(ValueError):
    """A pattern is invalid or too expensive. The message says why."""


@attrs.frozen
class Characters:
    """A set of characters, given by ranges, Unicode categories and other sets."""

    ranges: str = ""
    """The first and the last character of each range."""
    category: str | None = None
    """A prefix of Unicode general categories."""
    parts: tuple[Characters, ...] = ()
    is_negated: bool = False
    ignores_case: bool = False


@attrs.frozen
class Anchor:
    """A condition on the characters before and after a position; each is empty at an end."""

    holds: Callable[[str, str], bool]


@attrs.frozen
class Group:
    """Alternatives, each of which is a sequence."""

    branches: list[list[Node]]


@attrs.frozen
class Repeat:
    """A repetition; ``most`` is None if it has no upper limit."""

    body: Node
    least: int
    most: int | None


Node: TypeAlias = Characters | Anchor | Group | Repeat

_POSIX: Final = {
    "alnum": "09AZaz",
    "alpha": "AZaz",
    "ascii": "\0\x7f",
    "blank": "\t\t  ",
    "cntrl": "\0\x1f\x7f\x7f",
    "digit": "09",
    "graph": "!~",
    "lower": "az",
    "print": " ~",
    "punct": "!/:@[`{~",
    "space": "\t\r  ",
    "upper": "AZ",
    "word": "09AZaz__",
    "xdigit": "09AFaf",
}
_PERL: Final = {"d": "09", "s": "\t\n\f\r  ", "w": _POSIX["word"]}
_CONTROLS: Final = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
_OPERATORS: Final = {"*": (0, None), "+": (1, None), "?": (0, 1)}

_CATEGORY: Final = re.compile(
    r"C[cfos]?|L[lmotu]?|M[cen]?|N[dlo]?|P[cdefios]?|S[ckmo]?|Z[lps]?|Any"
)
_REPETITION: Final = re.compile(r"(?:([*+?])|\{(0|[1-9][0-9]*)(,(0|[1-9][0-9]*)?)?\})\??")
_FLAGS: Final = re.compile(r"\(\?([imsU]*)(?:-([imsU]+))?([:)])")
_OPENING: Final = re.compile(r"\((?:\?P?<[0-9A-Za-z_]+>|(?!\?))")
_QUOTED: Final = re.compile(r"\\Q(.*?)(?:\\E|\Z)", re.DOTALL)
_ANCHOR: Final = re.compile(r"[$^]|\\[AzbB]")
_NAMED_SET: Final = re.compile(r"\\([dswDSW])|\\([pP])(?:\{(\^?)([^}]*)\}|(.))")
_POSIX_SET: Final = re.compile(r"\[:(\^?)(.*?):\]", re.DOTALL)
_RANGE_DASH: Final = re.compile(r"-(?=[^\]])")
_NUMBERED: Final = re.compile(
    r"\\(?:(0[0-7]{0,2}|[1-7][0-7]{1,2})|x([0-9A-Fa-f]{2})|x\{([0-9A-Fa-f]+)\})"
)


def _is_word(character: str) -> bool:
    return character.isascii() and (character.isalnum() or character == "_")


_TEXT_ANCHORS: Final = {
    "^": Anchor(lambda before, _: not before),
    "$": Anchor(lambda _, after: not after),
    r"\A": Anchor(lambda before, _: not before),
    r"\z": Anchor(lambda _, after: not after),
    r"\b": Anchor(lambda before, after: _is_word(before) != _is_word(after)),
    r"\B": Anchor(lambda before, after: _is_word(before) == _is_word(after)),
}
_LINE_ANCHORS: Final = _TEXT_ANCHORS | {
    "^": Anchor(lambda before, _: before in ("", "\n")),
    "$": Anchor(lambda _, after: after in ("", "\n")),
}


def parse(pattern: str) -> Node:
    """Parse a pattern.

    Raises:
        PatternError: Go would reject the pattern, it is nested too deeply, or it names a Unicode
            script.
    """
    tree = _Parser(pattern).group(0)
    if _copies(tree) > REPEAT_MAX:
        raise PatternError(f"it repeats something more than {REPEAT_MAX} times")
    return tree


def _copies(node: Node) -> int:
    """Return the highest product of nested repetition counts."""
    if isinstance(node, Group):
        return max((_copies(each) for branch in node.branches for each in branch), default=1)
    if isinstance(node, Repeat) and node.most != 0:
        return max(1, node.least, node.most or 0) * _copies(node.body)
    return 1


class _Parser:
    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._at = 0
        self._flags: frozenset[str] = frozenset()

    def group(self, depth: int) -> Group:
        """Read up to and including the closing parenthesis, or to the end at depth 0."""
        if depth > NESTING_MAX:
            raise PatternError(f"its groups are nested more than {NESTING_MAX} deep")
        branches: list[list[Node]] = [[]]
        while not (self._skip(")") if depth else self._at == len(self._pattern)):
            if self._skip("|"):
                branches.append([])
            elif found := self._consume(_REPETITION):
                if not branches[-1] or self._consume(_REPETITION):
                    raise PatternError("a repetition has nothing to repeat")
                branches[-1].append(_repeat(branches[-1].pop(), found))
            else:
                branches[-1] += self._items(depth)
        return Group(branches)

    def _items(self, depth: int) -> list[Node]:
        """Read one element. Flags yield no node, and quoted text yields one for each character."""
        outer = self._flags
        if found := self._consume(_FLAGS):
            self._flags = outer.union(found[1]).difference(found[2] or "")
            if found[3] == ")":
                return []
        if found or self._consume(_OPENING):
            group = self.group(depth + 1)
            self._flags = outer
            return [group]
        if found := self._consume(_QUOTED):
            return [self._set(each * 2) for each in found[1]]
        return [self._atom()]

    def _atom(self) -> Node:
        if self._skip("(") or self._skip(")"):
            raise PatternError("a parenthesis is unmatched or begins an unknown kind of group")
        if found := self._consume(_ANCHOR):
            return (_LINE_ANCHORS if "m" in self._flags else _TEXT_ANCHORS)[found[0]]
        if self._skip("."):
            return Characters("" if "s" in self._flags else "\n\n", is_negated=True)
        if self._skip("["):
            is_negated = self._skip("^")
            parts = [self._bracket_part()]  # the first character may be a literal "]"
            while not self._skip("]"):
                parts.append(self._bracket_part())
            return Characters(parts=tuple(parts), is_negated=is_negated)
        return self._named_set() or self._set(self._character() * 2)

    def _bracket_part(self) -> Characters:
        if found := self._consume(_POSIX_SET):
            if found[2] not in _POSIX:
                raise PatternError("a character class is unknown")
            return self._set(_POSIX[found[2]], is_negated=bool(found[1]))
        if named := self._named_set():
            return named
        first = self._character()
        last = self._character() if self._consume(_RANGE_DASH) else first
        if last < first:
            raise PatternError("a range of characters is reversed")
        return self._set(first + last)

    def _named_set(self) -> Characters | None:
        found = self._consume(_NAMED_SET)
        if found is None:
            return None
        if found[1]:
            return self._set(_PERL[found[1].lower()], is_negated=found[1].isupper())
        name = found[4] or found[5] or ""
        if not _CATEGORY.fullmatch(name):
            raise PatternError("only the short names of Unicode categories are known, no scripts")
        is_negated = (found[2] == "P") != bool(found[3])
        return attrs.evolve(self._set("", is_negated=is_negated), category=name.removeprefix("Any"))

    def _character(self) -> str:
        """Read one literal character, which may be escaped."""
        if found := self._consume(_NUMBERED):
            code = int(found[1], 8) if found[1] else int(found[2] or found[3], 16)
            if code > sys.maxunicode:
                raise PatternError("a character code is too high")
            return chr(code)
        is_escaped = self._skip("\\")
        if self._at == len(self._pattern):
            raise PatternError("it ends inside a group, a class or an escape")
        character = self._pattern[self._at]
        self._at += 1
        if not is_escaped or (character.isascii() and not character.isalnum()):
            return character
        if character not in _CONTROLS:
            raise PatternError("an escape sequence is unknown")
        return _CONTROLS[character]

    def _set(self, ranges: str, *, is_negated: bool = False) -> Characters:
        return Characters(ranges, is_negated=is_negated, ignores_case="i" in self._flags)

    def _skip(self, character: str) -> bool:
        is_there = self._pattern.startswith(character, self._at)
        self._at += is_there
        return is_there

    def _consume(self, token: re.Pattern[str]) -> re.Match[str] | None:
        found = token.match(self._pattern, self._at)
        if found:
            self._at = found.end()
        return found


def _repeat(body: Node, found: re.Match[str]) -> Repeat:
    """Build a repetition. Greediness is ignored, because it cannot change whether a text
    matches.
    """
    if found[1]:
        return Repeat(body, *_OPERATORS[found[1]])
    least = int(found[2])
    most = None if found[3] == "," else int(found[4] or least)
    if most is not None and most < least:
        raise PatternError("the counts of a repetition are reversed")
    return Repeat(body, least, most)
