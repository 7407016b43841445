"""The defaults that a receiver must make itself, because reading would refuse or change them.

pydantic does not validate a default, so a valid model may hold an *odd* one, as in
``name: str = None``. Marks then tell the receiver to omit that field. Another release may have
other defaults, so every field that can be read must be read.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from trio_gossip._api.typed.marks import encode_marks
from trio_gossip._api.typed.unset import find_marks, keep_lost_defaults

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._api.typed.unset import FieldId


class OddDefaults:
    """The odd defaults of one type, which are found by trial when a value first holds them.

    Args:
        load: Decodes a payload with marks. It may raise anything.
        is_exact: Says whether a value equals what is read, given these two and the value's JSON.
    """

    def __init__(
        self, load: Callable[[bytes], Any], is_exact: Callable[[Any, Any, bytes], bool]
    ) -> None:
        self._load = load
        self._is_exact = is_exact
        self._known: frozenset[FieldId] = frozenset()
        """The odd fields so far. They are remembered because each trial reads the whole value."""

    def omit_known(self, value: object, data: bytes) -> bytes | None:
        """Return the marks that omit the known odd defaults, if the value then arrives equal."""
        if not self._known:
            return None
        try:
            marks, read = self._read(value, data, self._known.__contains__)
        except Exception:  # it may hold another odd default
            return None
        return marks if self._is_exact(value, read, data) else None

    def omit(self, value: object, data: bytes, outcome: object) -> tuple[bytes, Any] | None:
        """Return the marks that omit a value's odd defaults, and what is read with them.

        Return None if no default makes a difference. This may raise anything.
        ``outcome`` is what reading the value's JSON, ``data``, has returned or raised.
        """
        defaults: dict[FieldId, None] = {}  # ordered, so that each process finds the same ones

        def omit_any(field: FieldId) -> bool:
            defaults[field] = None
            return True

        _, wanted = self._read(value, data, omit_any)
        if self._is_exact(wanted, outcome, data):
            return None

        odd = self._known.intersection(defaults)
        if not (odd and self._reads_as(wanted, value, data, odd)):
            odd = frozenset(defaults)
            for field in defaults:
                if self._reads_as(wanted, value, data, odd - {field}):
                    odd -= {field}
            # A validator with random results makes every default look odd.
            if self._reads_as(wanted, value, data, odd):
                self._known |= odd
        return self._read(value, data, odd.__contains__)

    def _reads_as(
        self, wanted: object, value: object, data: bytes, omitted: frozenset[FieldId]
    ) -> bool:
        try:
            _, read = self._read(value, data, omitted.__contains__)
        except Exception:  # a validator may raise anything
            return False
        return self._is_exact(wanted, read, data)

    def _read(
        self, value: object, data: bytes, omits: Callable[[FieldId], bool]
    ) -> tuple[bytes, Any]:
        """Return the marks that omit some of a value's defaults, and what is read with them."""
        marks = find_marks(value, omits)
        encoded = encode_marks(marks, omit=True)
        read = self._load(data + encoded)
        keep_lost_defaults(marks, value, read)
        corrected = encode_marks(marks, omit=True)
        if corrected != encoded:
            read = self._load(data + corrected)
        return corrected, read
