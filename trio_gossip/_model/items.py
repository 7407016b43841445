"""What the items and changes of state and expiring maps have in common.

A key of an expiring map is often a credential, such as a session's id. So whatever could quote a
key in an error, a log line or a ``repr`` takes a ``map_name``, and shows that instead if it is set.
"""

from __future__ import annotations

from typing import Any, Self

from trio_gossip._util.white_space import abbreviate_value


def key_repr(key: str, map_name: str | None) -> str:
    """Return what a ``repr`` shows for a key."""
    return repr(key) if map_name is None else f"<hidden, in the map {map_name!r}>"


class KeyedItem:
    """The base of frozen attrs classes whose key may belong to an expiring map.

    The map is not an attrs field, so that ``attrs.asdict`` and serializers see only public fields.
    """

    __slots__ = ("_map",)

    owner: str
    key: str
    value: Any

    def _in_map(self, name: str) -> Self:
        object.__setattr__(self, "_map", name)
        return self

    @property
    def _map_name(self) -> str | None:
        """The name of the expiring map, or None for a state key or a shared key."""
        return getattr(self, "_map", None)

    def __repr__(self) -> str:
        key = key_repr(self.key, self._map_name)
        value = abbreviate_value(self.value)
        return f"{type(self).__name__}(owner={self.owner!r}, key={key}, value={value})"

    def __getstate__(self) -> dict[str, object]:
        # This is the format of attrs, plus the map, so that a copy hides its key too.
        return {"owner": self.owner, "key": self.key, "value": self.value, "_map": self._map_name}

    def __setstate__(self, state: dict[str, object]) -> None:
        for name, value in state.items():
            object.__setattr__(self, name, value)
