"""A failed run of a test, and the other ways in which a replay can end."""

from __future__ import annotations

import traceback
from typing import Final, TypeAlias

import attrs

from trio_gossip._model.error_groups import errors_in

FAILURE_ATTRIBUTE: Final = "gossip_failure"
"""The attribute of a test's report that has the fields of its :class:`Failure`."""


@attrs.frozen
class Failure:
    """A failed run. Its fields have types of JSON, so that it can go to another process.

    Attributes:
        test: The test's name, which is the same for all of its seeds.
        selector: The argument with which pytest runs the test with this seed alone.
        seed: The network's seed.
        errors: What :func:`places_of` has returned. Two failures with equal errors are the same.
        faults: The numbers of the random faults that have struck.
        report: The traceback and the kit's report, which ends with the command that replays it.
        summary: The traceback and that command alone.
        timeline: The path that the report names for the run's timeline, or "".
        page: In a replay, the text for that file. Only the smallest failure's is written.
    """

    test: str
    selector: str
    seed: int
    errors: list[str]
    faults: list[int]
    report: str
    summary: str = ""
    timeline: str = ""
    page: str = ""


@attrs.frozen
class Passed:
    """A replay in which the test has passed."""


@attrs.frozen
class Unknown:
    """A replay that has not shown whether the test passes.

    Attributes:
        reason: What the replay did, such as ``was ended after 30 s``.
        output: The end of what it has printed.
    """

    reason: str
    output: str = ""


Outcome: TypeAlias = Failure | Passed | Unknown


def places_of(error: BaseException) -> list[str]:
    """Return the type and the line of an error, or of each one in a group.

    Messages are left out, because they usually have values that change with the faults.
    """
    return sorted({_place_of(inner) for inner in errors_in(error)})


def _place_of(error: BaseException) -> str:
    name = type(error).__name__
    # Without the frames that pytest hides, or all calls of `pytest.fail` would be one failure.
    places = [
        f"{frame.f_code.co_filename}:{line}"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_locals.get("__tracebackhide__")
    ]
    return f"{name} at {places[-1]}" if places else name
