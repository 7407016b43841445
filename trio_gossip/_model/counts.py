"""The check of an argument that is a count."""

from __future__ import annotations

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.quoting import quoted


def check_count(name: str, value: float, *, advice: str = "convert text with int()") -> None:
    """Raise TypeError, with ``advice``, for no number, and LocalProtocolError for less than 1."""
    try:
        is_enough = value >= 1  # no isinstance, because programs pass any kind of number
    except TypeError:
        raise TypeError(f"{name} must be a number, not {quoted(value)}; {advice}") from None
    if not is_enough:
        raise LocalProtocolError(f"{name}={value} must be at least 1")
