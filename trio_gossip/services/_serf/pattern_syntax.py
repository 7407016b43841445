"""A parser for the syntax of Go's ``regexp`` package, in which Serf's tag patterns are written.

Long names of Unicode classes, such as ``Greek``, are not supported. The member warns of such a
pattern, and relays the query without answering it.
"""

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

# Each class is written as in `Characters.ranges`: "09AZ" means 0 to 9, and A to Z.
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
# *, +, ?, {2}, {2,} or {2,5}, and perhaps a ? that makes it lazy
_REPETITION: Final = re.compile(
    r"(?:(?P<operator>[*+?])"
    r"|\{(?P<least>0|[1-9][0-9]*)(?P<upper>,(?P<most>0|[1-9][0-9]*)?)?\})\??"
)
# (?i-s) sets flags for the rest of the group, and (?i-s: opens a group with these flags
_FLAGS: Final = re.compile(r"\(\?(?P<on>[imsU]*)(?:-(?P<off>[imsU]+))?(?P<end>[:)])")
# (, (?P<name> or (?<name>
_OPENING: Final = re.compile(r"\((?:\?P?<[0-9A-Za-z_]+>|(?!\?))")
_QUOTED: Final = re.compile(r"\\Q(?P<text>.*?)(?:\\E|\Z)", re.DOTALL)
_ANCHOR: Final = re.compile(r"[$^]|\\[AzbB]")
# \d, \pL, \p{Lu} or \p{^Lu}, and their negations with a capital letter
_NAMED_SET: Final = re.compile(
    r"\\(?P<perl>[dswDSW])"
    r"|\\(?P<unicode>[pP])(?:\{(?P<caret>\^?)(?P<name>[^}]*)\}|(?P<letter>.))"
)
# [:alpha:] or [:^alpha:]
_POSIX_SET: Final = re.compile(r"\[:(?P<caret>\^?)(?P<name>.*?):\]", re.DOTALL)
# A dash before the closing bracket is a literal.
_RANGE_DASH: Final = re.compile(r"-(?=[^\]])")
# \0, \101, \x41 or \x{41}. A lone \1 to \7 would be a backreference, which Go rejects.
_NUMBERED: Final = re.compile(
    r"\\(?:(?P<octal>0[0-7]{0,2}|[1-7][0-7]{1,2})"
    r"|x(?P<byte>[0-9A-Fa-f]{2})|x\{(?P<braced>[0-9A-Fa-f]+)\})"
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
        return max((_copies(item) for branch in node.branches for item in branch), default=1)
    if isinstance(node, Repeat) and node.most != 0:  # the body of x{0} is never used
        return max(1, node.least, node.most or 0) * _copies(node.body)
    return 1


class _Parser:
    """A recursive-descent parser for one pattern."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._at = 0
        self._flags: frozenset[str] = frozenset()

    def group(self, depth: int) -> Group:
        """Read up to and including the closing parenthesis, or to the end at depth 0."""
        if depth > NESTING_MAX:
            raise PatternError(f"its groups are nested more than {NESTING_MAX} deep")
        branches: list[list[Node]] = [[]]
        while not self._skip_group_end(depth):
            if self._skip("|"):
                branches.append([])
            elif found := self._consume(_REPETITION):
                # As in Go, a repetition may neither start a branch nor follow another, as in a**.
                if not branches[-1] or self._consume(_REPETITION):
                    raise PatternError("a repetition has nothing to repeat")
                branches[-1].append(_repeat(branches[-1].pop(), found))
            else:
                branches[-1] += self._items(depth)
        return Group(branches)

    def _skip_group_end(self, depth: int) -> bool:
        """Read the end of a group if it comes next. The outermost group has no parenthesis."""
        if depth == 0:
            return self._at == len(self._pattern)
        return self._skip(")")

    def _items(self, depth: int) -> list[Node]:
        """Read one element. Flags yield no node, and quoted text yields one for each character."""
        outer = self._flags
        if found := self._consume(_FLAGS):
            self._flags = outer.union(found["on"]).difference(found["off"] or "")
            if found["end"] == ")":
                return []
        if found or self._consume(_OPENING):
            group = self.group(depth + 1)
            self._flags = outer  # flags end with the group in which they were set
            return [group]
        if found := self._consume(_QUOTED):
            return [self._literal(character) for character in found["text"]]
        return [self._atom()]

    def _atom(self) -> Node:
        """Read an anchor, or anything that matches one character."""
        if self._skip("(") or self._skip(")"):  # the caller has read every valid group
            raise PatternError("a parenthesis is unmatched or begins an unknown kind of group")
        if found := self._consume(_ANCHOR):
            anchors = _LINE_ANCHORS if "m" in self._flags else _TEXT_ANCHORS
            return anchors[found.group()]
        # `Characters` takes ranges as pairs of first and last character, hence two line feeds.
        if self._skip("."):  # anything but a line feed; with the flag s, anything at all
            return Characters("" if "s" in self._flags else "\n\n", is_negated=True)
        if self._skip("["):
            is_negated = self._skip("^")
            parts = [self._bracket_part()]  # the first character may be a literal "]"
            while not self._skip("]"):
                parts.append(self._bracket_part())
            return Characters(parts=tuple(parts), is_negated=is_negated)
        return self._named_set() or self._literal(self._character())

    def _bracket_part(self) -> Characters:
        """Read one class, character or range between square brackets."""
        if found := self._consume(_POSIX_SET):
            if found["name"] not in _POSIX:
                raise PatternError("a character class is unknown")
            return self._set(_POSIX[found["name"]], is_negated=bool(found["caret"]))
        if named := self._named_set():
            return named
        first = self._character()
        last = self._character() if self._consume(_RANGE_DASH) else first
        if last < first:
            raise PatternError("a range of characters is reversed")
        return self._set(first + last)

    def _named_set(self) -> Characters | None:
        """Read a Perl class or a Unicode category, if one comes next."""
        found = self._consume(_NAMED_SET)
        if found is None:
            return None
        if letter := found["perl"]:
            return self._set(_PERL[letter.lower()], is_negated=letter.isupper())
        name = found["name"] or found["letter"] or ""
        if not _CATEGORY.fullmatch(name):
            raise PatternError("only the short names of Unicode categories are known, no scripts")
        is_negated = (found["unicode"] == "P") != bool(found["caret"])  # two negations cancel
        # "Any" becomes the empty prefix, which every category has.
        return attrs.evolve(self._set("", is_negated=is_negated), category=name.removeprefix("Any"))

    def _character(self) -> str:
        """Read one literal character, which may be escaped."""
        if found := self._consume(_NUMBERED):
            if found["octal"]:
                code = int(found["octal"], 8)
            else:
                code = int(found["byte"] or found["braced"], 16)
            if code > sys.maxunicode:
                raise PatternError("a character code is too high")
            return chr(code)
        is_escaped = self._skip("\\")
        if self._at == len(self._pattern):
            raise PatternError("it ends inside a group, a class or an escape")
        character = self._pattern[self._at]
        self._at += 1
        if not is_escaped:
            return character
        # As in Go, escaped ASCII punctuation stands for itself, and any other escape must be known.
        if character.isascii() and not character.isalnum():
            return character
        if character not in _CONTROLS:
            raise PatternError("an escape sequence is unknown")
        return _CONTROLS[character]

    def _literal(self, character: str) -> Characters:
        """Return the set of one character, which is the range from it to itself."""
        return self._set(character + character)

    def _set(self, ranges: str, *, is_negated: bool = False) -> Characters:
        return Characters(ranges, is_negated=is_negated, ignores_case="i" in self._flags)

    def _skip(self, character: str) -> bool:
        """Read a character if it comes next, and return whether it did."""
        is_there = self._pattern.startswith(character, self._at)
        if is_there:
            self._at += 1
        return is_there

    def _consume(self, token: re.Pattern[str]) -> re.Match[str] | None:
        """Read a token if it comes next, and return its match."""
        found = token.match(self._pattern, self._at)
        if found:
            self._at = found.end()
        return found


def _repeat(body: Node, found: re.Match[str]) -> Repeat:
    """Build a repetition. Laziness is ignored, since it cannot change whether a text matches."""
    if found["operator"]:
        return Repeat(body, *_OPERATORS[found["operator"]])
    least = int(found["least"])
    is_unlimited = found["upper"] == ","
    most = None if is_unlimited else int(found["most"] or least)
    if most is not None and most < least:
        raise PatternError("the counts of a repetition are reversed")
    return Repeat(body, least, most)
