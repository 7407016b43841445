"""Split the cases of a parametrised test between the tiers, which tests/README.md describes."""

from collections.abc import Sequence

import pytest


def first_quick(count: int, values: Sequence[object]) -> list[object]:
    """Return the values for ``parametrize``, with all but the first ``count`` marked ``long``."""
    later = (pytest.param(value, marks=pytest.mark.long) for value in values[count:])
    return [*values[:count], *later]


def first_in_ci(count: int, values: Sequence[object]) -> list[object]:
    """Return the values for ``parametrize``, with all but the first ``count`` marked ``slow``."""
    return [*values[:count], *map(slow, values[count:])]


def last_in_ci(values: Sequence[object]) -> list[object]:
    """Return the values for ``parametrize``, with all but the last marked ``slow``."""
    return [*map(slow, values[:-1]), values[-1]]


def only_in_ci(chosen: Sequence[object], values: Sequence[object]) -> list[object]:
    """Return the values for ``parametrize``, with all but the chosen ones marked ``slow``."""
    assert all(value in values for value in chosen), "CI would not play a chosen value"
    return [value if value in chosen else slow(value) for value in values]


def history_seeds(seeds: Sequence[int], quick: int) -> list[object]:
    """Return the seeds for ``parametrize``, of which CI plays the first quarter, and at least two.

    The first ``quick`` of those are quick. A history without a quick seed is dear, so CI plays half
    as many of its seeds.
    """
    in_ci = max(2, len(seeds) // 4)
    if quick == 0:
        in_ci //= 2
    return [*first_quick(quick, seeds[:in_ci]), *map(slow, seeds[in_ci:])]


def slow(*arguments: object) -> object:
    """Return one case for ``parametrize`` that runs before a release, and not in CI."""
    return pytest.param(*arguments, marks=pytest.mark.slow)
