"""A bounded dictionary that evicts its least recently written entry."""

from collections import OrderedDict
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")


class LRUDict(OrderedDict[K, V]):
    """A dictionary that is ordered by the time at which each key was last passed to ``put``."""

    def put(self, key: K, value: V, most: int) -> tuple[K, V] | None:
        """Store ``value`` as the newest entry, and keep at most ``most`` entries.

        Returns the evicted key and value, or None.
        """
        self[key] = value
        self.move_to_end(key)
        return self.popitem(last=False) if len(self) > most else None
