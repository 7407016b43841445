"""What both adapters do with a running member: publish messages of any size, and receive them.

Nothing from the network is unpickled or evaluated.
"""

from __future__ import annotations

import asyncio
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from trio_gossip import ClusterStoppedError, Gap, LocalProtocolError
from trio_gossip.contrib._delivery import Delivery
from trio_gossip.contrib._parts import WHOLE_BYTES_MAX, Joiner, split
from trio_gossip.contrib._start import RestOfStart

if TYPE_CHECKING:
    from trio_gossip import BlockingCluster, TopicMessage
    from trio_gossip.contrib._losses import Losses

MESSAGE_BYTES_MAX: Final = 128 * 1024 * 1024
"""Maximum size in bytes of an encoded Socket.IO event. Beyond it, ``emit`` raises."""

WINDOW_BYTES: Final = 4 * 1024 * 1024
"""Number of bytes of a burst, or of a large message, after which a sender waits for its receivers,
so that what they lack fits into its log.
"""

WINDOW_SECONDS: Final = 0.5
"""Seconds within which an adapter has to send ``WINDOW_BYTES`` for that to be a burst. A slower
sender does not wait for its receivers.
"""

UNREAD_BYTES_MAX: Final = 64 * 1024 * 1024
"""Maximum number of received bytes that an adapter has not handled yet. Further messages are
dropped (``gaps``).
"""


class Link:
    """An adapter's use of one member. Any thread may publish, and one reader accepts the items.

    Attributes:
        lock: A lock for the adapter's own setup, which a forked child does not share.
        rest_of_start: What to wait for before the member is handed to the program.
    """

    def __init__(self, cluster: BlockingCluster, losses: Losses, start_deadline: float) -> None:
        self.cluster = cluster
        self.losses = losses
        self.name = cluster.local.name
        self.lock = threading.RLock()
        self.rest_of_start = RestOfStart(cluster, start_deadline)
        self._is_detached = False
        self._subscriptions: list[Any] = []
        self._delivery = Delivery(cluster, losses)
        self._joiner = Joiner(losses)
        self._splitting = threading.RLock()
        self._split_count = 0
        """The number of messages that were split. It tells their parts apart."""
        self._unconfirmed = 0
        """The bytes that were published in the current window; see :data:`WINDOW_BYTES`."""
        self._window_at = time.monotonic()
        """The time at which the current window began."""

    @property
    def is_open(self) -> bool:
        """Return whether the member is running, and the adapter has not detached from it."""
        return not self._is_detached and self.cluster.is_running

    def detach(self) -> None:
        """Wait for the delivery of published messages, and unsubscribe. The member runs on."""
        self._delivery.wait()
        with self.lock:
            self._is_detached = True
            for subscription in self._subscriptions:
                subscription.close()

    def publish(self, topic: str, payload: bytes, *, confirm: bool = False) -> None:
        """Publish a message. A burst or a large message blocks while the receivers are behind.

        ``confirm`` waits for the delivery, because the process may end without an exit handler.
        """
        if (size := len(payload)) <= WHOLE_BYTES_MAX:
            if self._unconfirmed >= WINDOW_BYTES and self._end_window():
                self._delivery.wait()
            self.cluster.publish(topic, payload)
            self._unconfirmed += size
        else:
            self._publish_parts(topic, payload)
        if confirm:
            self._delivery.wait_now_or_after_loop()

    async def publish_async(self, topic: str, payload: bytes) -> None:
        """Publish a message, whose delivery the running event loop awaits before it stops."""
        self._delivery.wait_now_or_after_loop()
        if (size := len(payload)) <= WHOLE_BYTES_MAX:
            if self._unconfirmed >= WINDOW_BYTES and self._end_window():
                await asyncio.to_thread(self._delivery.wait)
            self.cluster.publish(topic, payload)
            self._unconfirmed += size
        else:
            await asyncio.to_thread(self._publish_parts, topic, payload)

    def _end_window(self) -> bool:
        """Begin to count anew, and return whether the bytes so far were a burst."""
        began = self._window_at
        self._window_at = time.monotonic()
        self._unconfirmed = 0
        return self._window_at - began < WINDOW_SECONDS

    def _publish_parts(self, topic: str, payload: bytes) -> None:
        """Publish a large message in parts, and wait for the receivers after each window."""
        if len(payload) > MESSAGE_BYTES_MAX:
            raise LocalProtocolError(
                f"a message has at most {MESSAGE_BYTES_MAX} bytes, not {len(payload)}"
            )
        with self._splitting:  # a receiver joins one message of each sender at a time
            self._split_count += 1
            for part in split(payload, self._split_count):
                if self._unconfirmed >= WINDOW_BYTES:
                    self._delivery.wait()
                    self._unconfirmed = 0
                self.cluster.publish(topic, part)
                self._unconfirmed += len(part)

    def subscribe(self, *topics: str) -> Any:
        """Return a subscription whose items have to be passed to :meth:`accept`."""
        with self.lock:
            if self._is_detached:
                raise ClusterStoppedError("the adapter has been closed")
            subscription = self.cluster.subscribe(*topics, limit=UNREAD_BYTES_MAX, gaps=True)
            self._subscriptions.append(subscription)
            return subscription

    def unsubscribe(self, subscription: Any) -> None:
        """End a subscription, and drop its unread items."""
        with self.lock:
            self._subscriptions.remove(subscription)
            subscription.close()

    def accept(self, item: TopicMessage | Gap) -> bytes | None:
        """Return the payload of another process's message if this item completes one."""
        if isinstance(item, Gap):
            self._joiner.forget(item.sender)
            self.losses.record_gap(item)
            return None
        if item.sender == self.name:  # the adapter has delivered its own message directly
            return None
        return self._joiner.add(item.sender, item.payload)
