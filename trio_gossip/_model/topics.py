"""The items that a pub/sub subscription yields."""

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
            ValueError: The payload is not valid JSON.
        """
        return load_json(self.payload)


@exported_from("trio_gossip")
@attrs.frozen
class Gap:
    """A marker that messages may be missing at this point of a subscription; see :ref:`gaps`.

    Attributes:
        sender: The member whose messages may be missing.
        reason: ``"slow"`` if the subscription's buffer was full, ``"behind"`` if the messages have
            dropped out of the sender's log, ``"gone"`` if the sender stopped without confirming
            that everything was sent, ``"unreachable"`` if the sender is alive but cannot be
            reached, and ``"invalid"`` if a message does not fit its :class:`Topic`.
        detail: For an invalid message, a text that names the topic and the field.
    """

    sender: str
    reason: Literal["slow", "behind", "gone", "unreachable", "invalid"]
    detail: str = attrs.field(default="", eq=False, repr=False)
