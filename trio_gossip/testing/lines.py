"""A line of the story as data, and its shape.

A line is a template with arguments, and becomes a sentence only when it is shown. The name of an
argument says what it is, so nothing has to parse a sentence.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

import attrs

from trio_gossip._util.text import visible

NAME_CHARACTERS: Final = 48
"""Maximum characters that a line keeps of a key or a name. A longer one loses its middle."""

TEXT_CHARACTERS: Final = 1000
"""Maximum characters that a line keeps of any other argument, such as the text of a note."""

MASK: Final = "#"
"""What a shape has in place of a word that varies."""

WORD: Final = re.compile(r"[\w.-]+")

# The look-behind starts a match only where a word does, so a long word costs linear time.
_WORD_WITH_DIGIT: Final = re.compile(r"(?<![\w.-])[\w.-]*\d[\w.-]*")

_NAMES: Final = frozenset({"handler", "job", "key", "map", "path", "topic"})
"""The arguments that the program has named."""

_OF_SHAPE: Final = _NAMES | {"error", "method", "text", "what"}
"""The arguments that belong to a shape. The others, such as ``peer`` and ``token``, do not."""


class Arrow(NamedTuple):
    """A call or its end. A call that has failed gets an arrow from the member that was called."""

    source: str
    target: str
    has_failed: bool = False


def shortened(text: str, limit: int = TEXT_CHARACTERS) -> str:
    """Cut the middle out of a long text, because either end may tell it from others."""
    if len(text) <= limit:
        return text
    half = limit // 2
    return f"{text[:half]}...{text[-half:]}"


def _within_limits(arguments: dict[str, str]) -> dict[str, str]:
    for name, value in arguments.items():
        if len(value) > NAME_CHARACTERS:
            limit = NAME_CHARACTERS if name in _NAMES else TEXT_CHARACTERS
            arguments[name] = shortened(value, limit)
    return arguments


@attrs.define(eq=False, on_setattr=attrs.setters.NO_OP)  # a hook would slow down every line
class Line:
    """Something that a program or the test has done, or that a member has learned.

    Attributes:
        time: The virtual time in seconds.
        kind: The kind of line, such as ``call``.
        member: The member that has acted, or "".
        template: A format string of the kit's own. Text of the program is always an argument.
        arguments: The values of the template's fields.
        arrow: The call that a timeline draws, if any.
        is_record: Whether the line stands for a record, which the trace shows in its place.
        number: The number of lines before this one. The trace sets it.
        position: The number of records before this line. The trace sets it.
    """

    time: float
    kind: str
    member: str
    template: str
    arguments: dict[str, str] = attrs.field(factory=dict[str, str], converter=_within_limits)
    arrow: Arrow | None = None
    is_record: bool = False
    number: int = 0
    position: int = 0

    @property
    def sentence(self) -> str:
        """Return the line without its time, kind and member, as text that is safe to print."""
        return visible(self.template.format_map(self.arguments))


class Shape(NamedTuple):
    """What the lines that repeat each other have in common."""

    kind: str
    template: str
    name: str = ""


def shape_of(line: Line) -> Shape:
    """Return a line's template with its names or its free text, without words that have a digit."""
    names = [value for name, value in line.arguments.items() if name in _OF_SHAPE]
    return Shape(line.kind, line.template, _WORD_WITH_DIGIT.sub(MASK, " ".join(names)))
