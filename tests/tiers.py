"""Split the cases of a parametrised test between the quick and the long tier."""

from collections.abc import Sequence

import pytest


def first_quick(count: int, values: Sequence[object]) -> list[object]:
    """Return the values for ``parametrize``, with all but the first ``count`` marked ``long``."""
    later = (pytest.param(value, marks=pytest.mark.long) for value in values[count:])
    return [*values[:count], *later]
