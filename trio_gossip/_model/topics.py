"""What a subscription to topics yields."""

from __future__ import annotations

from typing import Any, Literal, NamedTuple

import attrs

from trio_gossip._util.exports import exported_from
from trio_gossip._util.json_values import load_json


@exported_from("trio_gossip")
class TopicMessage(NamedTuple):
    """A published message: its topic, the name of the member that published it, and its payload."""

    topic: str
    sender: str
    payload: bytes

    def json(self) -> Any:
        """Decode the payload as JSON.

        Raises:
            ValueError: it is not JSON.
        """
        return load_json(self.payload)


@exported_from("trio_gossip")
@attrs.frozen
class Gap:
    """Messages may be missing at this point of a subscription. See :ref:`gaps`.

    Attributes:
        sender: the member whose messages may be missing.
        reason: ``"slow"`` if the subscription's buffer was full, ``"behind"`` if the sender's log
            no longer has them, ``"gone"`` if the sender ended without confirming that everything
            was sent, and ``"unreachable"`` if it is alive but cannot be read.
    """

    sender: str
    reason: Literal["slow", "behind", "gone", "unreachable"]
