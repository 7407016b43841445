"""The errors inside the exception groups in which a nursery or a task group wraps them."""

from __future__ import annotations

from typing import Final, cast

ERRORS_NAMED_MAX: Final = 5
"""Maximum number of different errors that the description of an exception group names. The others
are only counted, and the log has them all.
"""


def is_plain_group(error: BaseException) -> bool:
    """Return whether an error only wraps others. A subclass, such as ``JoinError``, says more."""
    return type(error) in (ExceptionGroup, BaseExceptionGroup)


def errors_in(error: BaseException) -> list[BaseException]:
    """Return the errors in a plain group, however deeply they are nested, or else the error."""
    if not is_plain_group(error):
        return [error]
    group = cast("BaseExceptionGroup[BaseException]", error)
    return [inner for wrapped in group.exceptions for inner in errors_in(wrapped)]


def message_of(error: BaseException) -> str:
    """Return an error's message. That of a plain group names the errors inside."""
    if not is_plain_group(error):
        return _own_message(error)
    # The tasks of a nursery often fail alike, so each description appears once.
    described = list(dict.fromkeys(map(_describe, errors_in(error))))
    text = "; ".join(described[:ERRORS_NAMED_MAX])
    if (others := len(described) - ERRORS_NAMED_MAX) > 0:
        text += f"; and {others} more"
    return f"{error.args[0]}: {text}"


def _describe(error: BaseException) -> str:
    message = _own_message(error)
    return f"{type(error).__name__}: {message}" if message else type(error).__name__


def _own_message(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:  # a broken __str__ must not hide the error, or end a job's schedule
        return ""
