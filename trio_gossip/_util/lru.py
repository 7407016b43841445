"""A dictionary that forgets its least recently written entry when it is full."""

from collections import OrderedDict
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")


class LRUDict(OrderedDict[K, V]):
    """Entries in the order in which they were noted last."""

    def put(self, key: K, value: V, most: int) -> tuple[K, V] | None:
        """Remember ``value`` as the latest, among ``most`` entries; returns what is forgotten."""
        self[key] = value
        self.move_to_end(key)
        return self.popitem(last=False) if len(self) > most else None
