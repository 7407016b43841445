"""The assertions that fail in handlers and jobs. A member survives them, and so does the test."""

from __future__ import annotations

from collections import Counter
from traceback import extract_tb
from typing import TYPE_CHECKING, Final

from trio_gossip._util.text import visible
from trio_gossip.testing.kit.report import short_path

if TYPE_CHECKING:
    from collections.abc import Iterator

PLACES_MAX: Final = 20
"""Maximum number of distinct failed assertions that are kept for one test. Others are counted."""

MESSAGE_CHARACTERS: Final = 200
"""Maximum characters that are shown of the first line of an assertion's message."""


class FailedAssertions:
    """The failed assertions since the last call of :meth:`take`, counted by their place."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._first_messages: dict[str, str] = {}
        self._left_out = 0

    def add(self, where: str, error: BaseException) -> None:
        """Count the failed assertions in an error of a handler or job, which ``where`` names."""
        for assertion in _assertions_in(error):
            place = f"{_source_line(assertion)}, in {where}"
            if place not in self._counts and len(self._counts) >= PLACES_MAX:
                self._left_out += 1
                continue
            self._counts[place] += 1
            first_line = str(assertion).partition("\n")[0][:MESSAGE_CHARACTERS]
            self._first_messages.setdefault(place, first_line or "AssertionError")

    def take(self) -> list[str]:
        """Return a line for each place, and forget all."""
        lines: list[str] = []
        for place, count in self._counts.items():
            repeats = f" ({count} times)" if count > 1 else ""
            lines.append(visible(f"{place}{repeats}: {self._first_messages[place]}"))
        if self._left_out:
            lines.append(f"and {self._left_out} more elsewhere")
        self._counts.clear()
        self._first_messages.clear()
        self._left_out = 0
        return lines


FAILED_ASSERTIONS: Final = FailedAssertions()
"""Those of all networks, so that the plugin also finds those of a network without the fixture."""


def _assertions_in(error: BaseException) -> Iterator[AssertionError]:
    if isinstance(error, AssertionError):
        yield error
    elif isinstance(error, BaseExceptionGroup):
        group: BaseExceptionGroup[BaseException] = error  # pyright: ignore[reportUnknownVariableType] - isinstance loses the parameter
        for inner in group.exceptions:
            yield from _assertions_in(inner)


def _source_line(error: AssertionError) -> str:
    frames = extract_tb(error.__traceback__)
    if not frames:  # it was put into a group without being raised
        return "an unknown line"
    return f"{short_path(frames[-1].filename)}:{frames[-1].lineno}"
