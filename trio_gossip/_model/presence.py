"""The entry type of presence lists."""

from __future__ import annotations

from typing import Any, NamedTuple

from trio_gossip._util.exports import exported_from
from trio_gossip._util.json_values import load_json


@exported_from("trio_gossip")
class Present(NamedTuple):
    """One entry in a room's presence list. Entries sort by their fields, in this order.

    Attributes:
        who: The name that was passed to :meth:`ClusterPresence.enter`.
        member: The name of the member that holds the entry.
        value: The bytes that were passed with the name.
    """

    who: str
    member: str
    value: bytes

    def json(self) -> Any:
        """Decode the value as JSON. Raise ValueError if it is not valid JSON."""
        return load_json(self.value)
