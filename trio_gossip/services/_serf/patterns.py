"""Matching of Go's regular expressions without backtracking.

Patterns come from the network, and ``re`` needs exponential time for some that are harmless in Go.
Here a pattern becomes a nondeterministic automaton. Each state has a bit mask of the text positions
at which it was reached, and is visited again only for new positions. The work is therefore at most
the number of states times the length of the text.
"""

from __future__ import annotations

import heapq
import unicodedata
from itertools import pairwise
from typing import Final

import attrs

from trio_gossip.services._serf.pattern_syntax import (
    Anchor,
    Characters,
    Group,
    Node,
    PatternError,
    Repeat,
    parse,
)

STEPS_MAX: Final = 50_000
"""Maximum number of steps for matching all tag patterns of one query. A query that needs more steps
is logged and not answered, but is still gossiped further.
"""

_RARE_CASES: Final = (
    "\u00b5\u017f\u0345\u03c2\u03d0\u03d1\u03d5\u03d6\u03f0\u03f1\u03f4\u03f5"
    "\u1e9b\u1e9e\u1fbe\u2126\u212a\u212b"
)
"""Case variants, such as the Kelvin sign, that ``lower`` and ``upper`` never return."""

_MATCH: Final = 0
"""The number of the final state."""


class Budget:
    """The remaining matching steps for the patterns of one query."""

    def __init__(self) -> None:
        self._left = STEPS_MAX

    def spend(self, steps: int = 1) -> None:
        """Deduct steps from the budget, and raise :exc:`PatternError` if it is exhausted."""
        self._left -= steps
        if self._left < 0:
            raise PatternError(f"it takes more than {STEPS_MAX} steps")


def matches(pattern: str, text: str, budget: Budget) -> bool:
    """Return whether a pattern matches anywhere in a text, as Go's ``regexp.MatchString`` does.

    Raises:
        PatternError: The pattern is invalid, or the budget is exhausted.
    """
    budget.spend(len(pattern) + len(text))
    return _Automaton(text, budget).search(parse(pattern))


@attrs.define
class _State:
    """A state of the automaton. In its masks, bit n stands for the position before character n."""

    following: list[int]
    """The numbers of the states that this one leads to."""
    allowed: int = -1
    """Bit mask of the text positions at which this state can be passed. -1 has all bits set."""
    width: int = 0
    """Number of characters that passing this state consumes."""
    reached: int = 0
    """Bit mask of the text positions at which this state has been visited."""


class _Automaton:
    """The states of one pattern for one text. They are built backwards, so state 0 is the match."""

    def __init__(self, text: str, budget: Budget) -> None:
        self._text = text
        self._budget = budget
        self._states = [_State([])]
        self._masks: dict[Characters | Anchor, int] = {}
        self._positions: dict[str, int] = {}
        """The bit mask of the positions of each character of the text."""
        for at, character in enumerate(text):
            self._positions[character] = self._positions.get(character, 0) | 1 << at
        self._cases: dict[str, set[str]] = {}

    def search(self, tree: Node) -> bool:
        """Return whether the final state can be reached from any position."""
        start = self._build(tree, _MATCH)
        # A match may begin at any position, including the one after the last character.
        everywhere = (1 << (len(self._text) + 1)) - 1
        pending = {start: everywhere}  # the positions at which each state has yet to be visited
        # The highest number comes first: a loop then finishes before the states behind it run.
        # The heap yields its lowest entry, so it holds the numbers negated.
        order = [-start]
        while order and _MATCH not in pending:
            number = -heapq.heappop(order)
            state = self._states[number]
            self._budget.spend(len(state.following))
            fresh = pending.pop(number) & ~state.reached  # no position twice, so that loops end
            state.reached |= fresh
            if passed := (fresh & state.allowed) << state.width:
                for following in state.following:
                    if following not in pending:
                        heapq.heappush(order, -following)
                    pending[following] = pending.get(following, 0) | passed
        return _MATCH in pending

    def _add(self, state: _State) -> int:
        self._budget.spend(1 + len(state.following))
        self._states.append(state)
        return len(self._states) - 1

    def _build(self, node: Node, following: int) -> int:
        """Add the states of a node that lead to ``following``, and return the first of them."""
        if isinstance(node, Characters | Anchor):
            width = 1 if isinstance(node, Characters) else 0
            return self._add(_State([following], self._mask(node), width))
        if isinstance(node, Group):
            starts: list[int] = []
            for branch in node.branches:
                start = following
                for item in reversed(branch):
                    start = self._build(item, start)
                starts.append(start)
            return self._add(_State(starts))
        return self._build_repeat(node, following)

    def _build_repeat(self, node: Repeat, following: int) -> int:
        """Add the optional copies of a repeated body, and then the required ones before them."""
        start = following
        required = node.least
        if node.most is None:
            loop = self._add(_State([following]))
            body = self._build(node.body, loop)
            self._states[loop].following.append(body)
            if required:  # entering the loop at its body provides one of the required copies
                start = body
                required -= 1
            else:
                start = loop
        else:
            for _ in range(node.most - node.least):
                body = self._build(node.body, start)
                start = self._add(_State([body, following]))  # one more copy, or none at all
        for _ in range(required):
            start = self._build(node.body, start)
        self._budget.spend()  # x{0} adds no state, but must not be free
        return start

    def _mask(self, node: Characters | Anchor) -> int:
        """Return the positions of the text at which a node matches."""
        if isinstance(node, Characters):
            self._budget.spend(len(node.parts))  # the cost of hashing the node
        if node not in self._masks:
            if isinstance(node, Anchor):
                self._budget.spend(len(self._text))
                pairs = enumerate(pairwise(["", *self._text, ""]))
                self._masks[node] = sum(1 << at for at, pair in pairs if node.holds(*pair))
            else:
                self._masks[node] = sum(
                    mask
                    for character, mask in self._positions.items()
                    if self._has(node, character)
                )
        return self._masks[node]

    def _has(self, node: Characters, character: str) -> bool:
        """Return whether a set contains a character, in any case if the set ignores case."""
        self._budget.spend()
        if node.parts:
            return any(self._has(part, character) for part in node.parts) != node.is_negated
        if node.ignores_case and character not in self._cases:
            self._cases[character] = _cases(character)
        cases = self._cases[character] if node.ignores_case else character
        return any(_is_listed(node, variant) for variant in cases) != node.is_negated


def _is_listed(node: Characters, character: str) -> bool:
    if node.category is not None:
        return unicodedata.category(character).startswith(node.category)
    ranges = node.ranges
    return any(ranges[at] <= character <= ranges[at + 1] for at in range(0, len(ranges), 2))


def _cases(character: str) -> set[str]:
    """Return the characters that equal this one under Unicode's simple case folding."""
    folded = character.casefold()
    related = (character, character.lower(), character.title(), folded, folded.upper())
    return {
        variant
        for variant in (*related, *_RARE_CASES)
        if len(variant) == 1 and variant.casefold() == folded
    }
