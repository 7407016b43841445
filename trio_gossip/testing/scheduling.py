"""Deterministic task scheduling for trio, which normally shuffles its runnable tasks.

Gossip is randomized, so a test can assert an exact time or order only if the whole run is
reproducible. trio has no public API for this, but it has a hook that was added for Hypothesis: two
names in a private module. All use of that hook is confined to this file.
"""

from __future__ import annotations

import random
import warnings
from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Generator

_MODULE: Final = "trio._core._run"
_FLAG: Final = "_ALLOW_DETERMINISTIC_SCHEDULING"
_GENERATOR: Final = "_r"


class SchedulingWarning(UserWarning):
    """The installed trio has no deterministic scheduling hook, so tasks run in random order."""


def make_scheduling_repeatable(seed: int) -> bool:
    """Seed the order in which trio runs its runnable tasks, for the whole process.

    This may also be called inside a run, in which case the rest of the run is reproducible.

    Returns:
        True on success. False if the installed trio lacks the hook, in which case nothing changes.
    """
    module = _hook()
    if module is None:
        return False
    setattr(module, _FLAG, True)
    getattr(module, _GENERATOR).seed(seed)
    return True


@contextmanager
def repeatable_scheduling(seed: int) -> Generator[bool, None, None]:
    """Seed trio's scheduler for the duration of a ``with`` block, then restore its state.

    Yields the result of :func:`make_scheduling_repeatable`. If that is False, a
    :class:`SchedulingWarning` is issued.
    """
    module = _hook()
    if module is None:
        text = (
            "this trio has no hook for repeatable scheduling: networks and members still follow"
            " their seed, but runnable tasks are scheduled in random order"
        )
        warnings.warn(text, SchedulingWarning, stacklevel=3)
        yield False
        return
    generator = getattr(module, _GENERATOR)
    flag = getattr(module, _FLAG)
    state = generator.getstate()
    try:
        yield make_scheduling_repeatable(seed)
    finally:
        setattr(module, _FLAG, flag)
        generator.setstate(state)


def _hook() -> Any:
    """Return trio's private module if it has both names with the expected types, else None."""
    try:
        module = import_module(_MODULE)
    except ImportError:
        return None
    has_hook = isinstance(getattr(module, _FLAG, None), bool) and isinstance(
        getattr(module, _GENERATOR, None), random.Random
    )
    return module if has_hook else None
