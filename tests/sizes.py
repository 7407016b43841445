"""Sizes and data for tests of code that cuts, pads or frames bytes."""

_PERIOD = bytes(range(1, 252))
"""Its length is prime, so that no two chunks of a payload are alike. Padding is not part of it."""


def around(*sizes):
    """Return each size, one less and one more, in ascending order."""
    return sorted({size + step for size in sizes for step in (-1, 0, 1)})


def patterned(size):
    """Return bytes in which a lost, repeated or misplaced part shows."""
    whole, rest = divmod(size, len(_PERIOD))
    return _PERIOD * whole + _PERIOD[:rest]


def cuts_near(data, *offsets):
    """Yield data in two parts, cut at each offset, just before it and just after it."""
    for at in around(*offsets):
        if 0 < at < len(data):
            yield data[:at], data[at:]
