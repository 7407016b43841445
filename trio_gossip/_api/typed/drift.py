"""Whether a value that has been read once stays the same when it is read again.

Validators run on both sides, so they must keep their own results. Two differences are not their
doing, and show for only some values: rounding, and the order that a ``set`` gives to its items.

One value cannot tell that order from a validator that swaps two coordinates. So a reordered list is
read once more with repeated items, which a validator that treats it as a set removes. One that
removes them and also reverses the list shows itself by reversing other orders too.
"""

from __future__ import annotations

from contextlib import suppress
from copy import deepcopy
from decimal import Decimal
from math import isclose, isfinite
from typing import TYPE_CHECKING, Any, Final

from trio_gossip._api.typed.round_trip import Change, Comparison, in_order_of
from trio_gossip._api.typed.shapes import has_fields, items_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._api.typed.places import Place

_FLOAT_ROUNDING: Final = 1e-13
_DECIMAL_ROUNDING: Final = Decimal("1e-25")
"""The relative errors that count as rounding: the last three of 16 and of 28 digits."""

_NEIGHBOUR_ROUNDING_MAX: Final = 1e-9
"""The largest error that a number's neighbours excuse. Without a limit, a time in nanoseconds would
excuse any change to a price beside it.
"""

_ORDERS: Final[tuple[Callable[[Any], Any], ...]] = (
    lambda items: items,
    lambda items: items[::-1],
    lambda items: items[1:] + items[:1],
)

_DRIFT: Final = "it changes each time that it is read; a validator or hook must keep its own result"


class _LooseComparison(Comparison):
    """An exact comparison, except for rounding and for the order of distinct items.

    Attributes:
        reordered: The lists and tuples of the first value that have another order in the second.
    """

    def __init__(self, data: bytes) -> None:
        super().__init__(data, exact=True)
        self.reordered: list[Any] = []
        self._scale = 0.0
        """The largest float in the container whose items are being compared."""

    def find(
        self, sent: Any, read: Any, place: Place, *, may_change: bool = False
    ) -> Change | None:
        outer = self._scale
        if items := items_of(sent):
            self._scale = _largest_float(items)
        elif place.has_function or has_fields(sent.__class__):
            self._scale = 0.0  # an item's own validator does not see the numbers around it
        change = super().find(sent, read, place, may_change=may_change)
        self._scale = outer
        return change

    def _find_in_leaf(
        self, sent: Any, read: Any, place: Place, *, may_change: bool
    ) -> Change | None:
        if _is_rounded(sent, read, self._scale):
            return None
        return super()._find_in_leaf(sent, read, place, may_change=may_change)

    def _find_in_list(
        self, sent: Any, read: Any, place: Place, *, may_change: bool
    ) -> Change | None:
        if sent.__class__ in (list, tuple) and (ordered := in_order_of(sent, read)):
            self.reordered.append(sent)
            read = ordered
        return super()._find_in_list(sent, read, place, may_change=may_change)


def find_drift(
    read: object, again: object, place: Place, data: bytes, cross: Callable[[object], object]
) -> Change | None:
    """Return how a second reading, ``again``, has changed a value, or None if it has kept it.

    ``data`` is the payload, and ``cross`` writes a value and reads it back.
    """
    comparison = _LooseComparison(data)
    if change := comparison.find(read, again, place):
        return Change(_DRIFT, change.path)
    if not comparison.reordered:
        return None

    def edited(edit: Callable[[Any], object]) -> object:
        # deepcopy takes an entry of its memo for the finished copy of the object with that id.
        return deepcopy(read, {id(items): edit(items) for items in comparison.reordered})

    def arrives_as(value: object, expected: object) -> bool:
        return _LooseComparison(data).find(expected, cross(value), place) is None

    def reverses(order: Callable[[Any], Any]) -> bool:
        expected = edited(lambda items: order(items)[::-1])
        return Comparison(data, exact=True).find(expected, cross(edited(order)), place) is None

    change = Comparison(data, exact=True).find(read, again, place)
    drift = Change(_DRIFT, change.path if change else ())
    with suppress(Exception):  # a validator may raise anything
        if all(map(reverses, _ORDERS)) and not all(map(_set_reverses, comparison.reordered)):
            return drift
    with suppress(Exception):
        # Each end has two equal items, so picking by position cannot restore the list.
        if arrives_as(edited(lambda items: items[:1] + items + items[:1] * 2), read):
            return None
    with suppress(Exception):  # a list may have a maximum length, so this repetition keeps it
        repeated = edited(lambda items: items[:1] * 2 + items[2:])
        if arrives_as(repeated, edited(lambda items: items[:1] + items[2:])):
            return None
    return drift


def _set_reverses(items: Any) -> bool:
    """Return whether a set reverses these items in each order, as it may if they collide in it."""
    return all(list(set(order(items))) == list(order(items)[::-1]) for order in _ORDERS)


def _largest_float(items: Iterable[object]) -> float:
    """Return the largest magnitude among the finite floats, or else 0."""
    floats = (item for item in items if isinstance(item, float))
    return max(map(abs, filter(isfinite, floats)), default=0.0)


def _is_rounded(one: object, other: object, scale: float) -> bool:
    """Return whether two numbers differ only in their last digits, or in those of ``scale``.

    A distance from a mean may be almost 0, but has the rounding error of the numbers around it.
    """
    if isinstance(one, float) and isinstance(other, float):
        excused = min(scale * _FLOAT_ROUNDING, _NEIGHBOUR_ROUNDING_MAX)
        return isclose(one, other, rel_tol=_FLOAT_ROUNDING, abs_tol=excused)
    if isinstance(one, Decimal) and isinstance(other, Decimal):
        are_finite = one.is_finite() and other.is_finite()
        return are_finite and abs(one - other) <= abs(one) * _DECIMAL_ROUNDING
    return False
