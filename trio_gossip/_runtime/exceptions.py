"""Unwrapping of nursery exception groups, so that callers can use a plain ``except`` clause."""

from __future__ import annotations

from typing import NoReturn

import trio

from trio_gossip._model.error_groups import errors_in


def raise_unwrapped(group: BaseExceptionGroup[BaseException]) -> NoReturn:
    """Raise the only error in a nursery's exception group, or the group if it has several.

    Cancellations of sibling tasks do not count. Only one level is unwrapped, so an error that is
    itself a group (a ``JoinError``) is raised intact.
    """
    errors = [error for error in group.exceptions if not _is_cancellation(error)]
    if len(errors) > 1:
        raise group
    error = errors[0] if errors else group.exceptions[0]
    context = error.__context__
    try:
        raise error
    finally:
        # Raising inside the caller's `except` block has made the group the error's context.
        object.__setattr__(error, "__context__", context)  # the error may be frozen
        # The traceback refers to this frame, which would be a reference cycle.
        del error, context, errors, group


def _is_cancellation(error: BaseException) -> bool:
    """Return whether a task was only cancelled. One with a nursery of its own raises a group."""
    return all(isinstance(inner, trio.Cancelled) for inner in errors_in(error))


def is_request_to_stop(error: BaseException) -> bool:
    """Return whether an exception holds Ctrl-C, or only cancellations and successful exits."""
    group = BaseExceptionGroup("", [error])  # so that a bare exception needs no case of its own
    _orderly, others = group.split(_is_orderly_end)
    return others is None or others.subgroup(KeyboardInterrupt) is not None


def is_successful_exit(error: BaseException) -> bool:
    """Return whether an exception only stands for ``sys.exit(0)``."""
    reasons = [inner for inner in errors_in(error) if not isinstance(inner, trio.Cancelled)]
    return bool(reasons) and all(map(_is_orderly_end, reasons))


def _is_orderly_end(error: BaseException) -> bool:
    if isinstance(error, SystemExit):
        return error.code in (0, None)
    return isinstance(error, trio.Cancelled)
