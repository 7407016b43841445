"""What the list of a room consists of."""

from __future__ import annotations

from typing import Any, NamedTuple

from trio_gossip._util.exports import exported_from
from trio_gossip._util.json_values import load_json


@exported_from("trio_gossip")
class Present(NamedTuple):
    """One entry of a room. Entries sort by their fields, in this order.

    Attributes:
        who: the name that was given to :meth:`ClusterPresence.enter`.
        member: the name of the member that holds the entry.
        value: the bytes that were given with it.
    """

    who: str
    member: str
    value: bytes

    def json(self) -> Any:
        """Decode the value as JSON; raise ValueError if it is not."""
        return load_json(self.value)
