"""Messages that arrive while the program has no subscription.

They are dropped and counted, with one exception. Other members learn of this one while it joins,
before its program can subscribe. So reliable messages are kept for the subscriptions that the
program opens at its start, for as long as early calls are held. Their senders get the
acknowledgement at once, because a start can outlast their ``stream_timeout``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip._model.events import Delivery

if TYPE_CHECKING:
    from trio_gossip._model.events import MessageReceived
    from trio_gossip._runtime.host import DriverHost

EARLY_MESSAGES_MAX: Final = 1024
"""Maximum number of reliable messages that a starting member keeps for the program's first
subscriptions. One more is acknowledged and dropped (``messages_unread``).
"""

EARLY_BYTES_MAX: Final = 32 * 1024 * 1024
"""Maximum bytes of payload that a starting member keeps for the program's first subscriptions. A
reliable message that does not fit is acknowledged and dropped (``messages_unread``).
"""


class Startup(Protocol):
    """The period in which a program registers its handlers and subscribes."""

    @property
    def is_starting(self) -> bool:
        """Return whether the period still lasts."""
        ...

    async def wait_started(self) -> None:
        """Wait until the period has ended."""


class UnreadMessages:
    """The messages that found no subscription. Each is either handed over, or counted."""

    def __init__(self, host: DriverHost, startup: Startup) -> None:
        self._host = host
        self._startup = startup
        self._has_subscribed = False
        self._kept: list[MessageReceived] = []
        self._kept_bytes = 0
        self.dropped = 0
        """Number of messages that were dropped for lack of a subscription."""

    def add(self, message: MessageReceived) -> None:
        """Keep a message for the program's first subscriptions, or drop it."""
        is_early = self._startup.is_starting and not self._has_subscribed
        if not is_early or message.delivery is not Delivery.STREAM:
            self._drop(message, "the program has no subscription")
        elif not self._fits(message):
            self._drop(message, "the buffer for early messages is full")
        else:
            self._keep(message)

    def hand_over(self) -> list[MessageReceived]:
        """Return the kept messages, oldest first, and add no more: the program has subscribed."""
        self._has_subscribed = True
        return list(self._kept)

    def drop_kept(self) -> None:
        """Drop the kept messages, because the startup period or the member has ended."""
        kept = self._kept
        self._kept = []
        self._kept_bytes = 0
        if self._has_subscribed:
            return  # the program has got them
        for message in kept:
            self._drop(message, "the program has not subscribed in time")

    def _fits(self, message: MessageReceived) -> bool:
        if len(self._kept) >= EARLY_MESSAGES_MAX:
            return False
        return self._kept_bytes + len(message.payload) <= EARLY_BYTES_MAX

    def _keep(self, message: MessageReceived) -> None:
        if not self._kept:  # one task drops all messages, so further tasks would find none
            self._host.nursery.start_soon(self._drop_after_startup)
        self._kept.append(message)
        self._kept_bytes += len(message.payload)
        if self._host.observer is not None:
            self._host.observer.message_kept(message.sender)

    async def _drop_after_startup(self) -> None:
        await self._startup.wait_started()
        self.drop_kept()

    def _drop(self, message: MessageReceived, reason: str) -> None:
        self.dropped += 1
        if self._host.observer is not None:
            self._host.observer.message_dropped(message.sender, reason)
