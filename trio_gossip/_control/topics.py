"""Streaming of pub/sub messages to the ``subscribe`` command."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from trio_gossip._control.server import RequestError, next_item
from trio_gossip._control.wire import send_chunked
from trio_gossip._model.errors import GossipError
from trio_gossip._runtime.topics.messages import Gap
from trio_gossip._util.text import in_one_line

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._control.wire import SendRow

SUBSCRIBERS_MAX: Final = 16
"""Maximum number of concurrent ``subscribe`` commands per member. Further commands are refused."""

UNREAD_BYTES_MAX: Final = 4 * 1024 * 1024
"""Maximum bytes buffered for one ``subscribe`` command. Further messages are dropped for that
command only, and it prints a gap.
"""


class Subscribers:
    """The ``subscribe`` commands that are connected to one member."""

    def __init__(self, cluster: Cluster[Any]) -> None:
        self._cluster = cluster
        self._count = 0

    async def serve(self, topics: Sequence[str], send_row: SendRow) -> None:
        """Send messages and gaps until the cluster stops.

        An empty row confirms the subscription, and is repeated while nothing else is sent.

        Raises:
            RequestError: there are too many commands, or the member cannot subscribe.
        """
        if self._count >= SUBSCRIBERS_MAX:
            raise RequestError(f"this member already serves {SUBSCRIBERS_MAX} subscribe commands")
        try:
            messages = self._cluster.subscribe(*topics, limit=UNREAD_BYTES_MAX, gaps=True)
        except GossipError as error:
            raise RequestError(in_one_line(str(error))) from error
        self._count += 1
        try:
            with messages:
                await send_row(())
                while True:
                    item = await next_item(messages, send_row)
                    if isinstance(item, Gap):
                        await send_row(("gap", item.sender, item.reason))
                    else:
                        await send_chunked(
                            send_row, item.payload, "message", item.topic, item.sender
                        )
        except StopAsyncIteration:
            return
        finally:
            self._count -= 1
