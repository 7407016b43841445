"""The kinds of random fault, and their limits."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, Literal, TypeAlias, cast, get_args

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

FaultKind: TypeAlias = Literal[
    "crash", "terminate", "pause", "hang", "partition", "cut", "slow", "lossy", "clock", "blackout"
]

KINDS: Final[tuple[FaultKind, ...]] = get_args(FaultKind)

STOPS: Final[tuple[FaultKind, ...]] = ("crash", "terminate")
"""The kinds that end a process. It starts again when the fault ends."""

USUAL: Final[tuple[FaultKind, ...]] = ("pause", "partition", "cut", "slow")
"""The kinds of a block that names none. The stops are added if the members run programs."""

OF_LINKS: Final[tuple[FaultKind, ...]] = ("partition", "cut", "slow", "lossy")
"""The kinds that need a second host."""

OF_HOSTS: Final[tuple[FaultKind, ...]] = (*OF_LINKS, "clock")
"""The kinds that affect all processes of a host, and do not need a running one."""

LONGEST: Final = 45.0
"""Default limit of a fault's duration in seconds. It exceeds the default ``job_patience``."""

SIZES: Final[Mapping[FaultKind, float]] = {"slow": 1.0, "lossy": 1.0, "clock": 30.0}
"""The default limits of the kinds for which the test limits the size, and not the duration."""


def checked_limits(
    kinds: Sequence[FaultKind], up_to: Mapping[FaultKind, float]
) -> dict[FaultKind, float]:
    """Return the limit of each of the kinds, in an order that does not depend on the given one.

    Raises:
        ValueError: A kind does not exist, or a limit is out of range or would have no effect.
    """
    for kind in (*kinds, *up_to):
        if kind not in KINDS:
            raise ValueError(f"unknown fault {kind!r}; pass separate names from {', '.join(KINDS)}")
    for kind, limit in up_to.items():
        if kind not in kinds:
            raise ValueError(f"up_to limits {kind!r}, but the faults are {', '.join(kinds)}")
        _check_limit(kind, limit)
    return {kind: up_to.get(kind, SIZES.get(kind, LONGEST)) for kind in KINDS if kind in kinds}


def _check_limit(kind: FaultKind, limit: float) -> None:
    is_number = isinstance(cast("object", limit), int | float)
    if kind == "lossy":
        if not (is_number and 0 < limit <= 1):
            raise ValueError(f"the limit of 'lossy' must be above 0 and at most 1, not {limit!r}")
    elif not (is_number and 0 < limit < math.inf):
        raise ValueError(f"the limit of {kind!r} must be seconds above 0, not {limit!r}")
