"""A channel layer for Django Channels. Requires the ``channels`` extra."""

# Channels has only partial stubs.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

from trio_gossip import LocalProtocolError
from trio_gossip._util.enums import label_warning
from trio_gossip.contrib import _losses
from trio_gossip.contrib._member import ProcessMember
from trio_gossip.contrib._router import CHANNEL_BYTES_MAX, Router, pack, unpack

try:
    from channels.exceptions import ChannelFull, MessageTooLarge
    from channels.layers import BaseChannelLayer
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"{error.name} is not installed: the channel layer needs trio-gossip[channels]",
        name=error.name,
    ) from None

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Mapping
    from re import Pattern

    from trio_gossip import BlockingCluster, Cluster

__all__ = ["GossipChannelLayer"]


class _TooLargeError(MessageTooLarge, LocalProtocolError):  # type: ignore[misc]  # an untyped base
    """A message exceeds the limit. Programs may catch either base class."""


class GossipChannelLayer(BaseChannelLayer):  # type: ignore[misc]  # the base has no types
    """A channel layer built on topics. Each process that uses it becomes a cluster member.

    Args:
        prefix: The prefix of the layer's topic names. It separates layers that share a cluster.
        expiry: The time in seconds for which an unread message or a forgotten channel is kept.
        capacity: The maximum number of unread messages per channel.
        channel_capacity: Overrides of ``capacity``, keyed by a glob or regular expression that
            matches channel names.
        options: Arguments for :func:`~trio_gossip.open_member`.
    """

    extensions = ("groups", "flush")
    ChannelFull = ChannelFull
    MessageTooLarge = MessageTooLarge

    def __init__(
        self,
        *,
        prefix: str = "channels",
        expiry: float = 60,
        capacity: int = 10_000,
        channel_capacity: Mapping[str | Pattern[str], int] | None = None,
        **options: Any,
    ) -> None:
        if not (expiry > 0 and capacity > 0):
            raise ValueError("expiry and capacity must be positive")
        if "group_expiry" in options:
            raise TypeError("group_expiry is not supported: a membership ends with its channel")
        base: Any = super()  # its stubs allow neither a float nor the compiled list that it needs
        compiled = base.compile_capacities(channel_capacity or {})
        base.__init__(expiry=expiry, capacity=capacity, channel_capacity=compiled)
        if warning := label_warning("a channel layer's prefix", prefix):
            _losses.logger.warning("%s", warning)
        self._prefix = prefix
        own = ("prefix", "expiry", "capacity", "channel_capacity")
        self._member = ProcessMember(options, own, f"prefix={prefix!r}")
        self._router: Router | None = None

    @property
    def counters(self) -> Counter[str]:
        """Return the counts of what this process has lost or refused, by kind.

        ``refused`` counts the calls that exceeded a limit on channels or memberships, and raised.
        :doc:`/guides/adapters` lists the losses.
        """
        return self._member.losses.counts()

    async def start(self, cluster: Cluster[Any] | BlockingCluster | None = None) -> BlockingCluster:
        """Start a member ahead of the first use, or use the program's, and return it.

        Like :func:`~trio_gossip.open_member`, this waits for the cluster's keys.

        Args:
            cluster: A running member to use in place of the adapter's own; see :ref:`lend-member`.

        Raises:
            LocalProtocolError: The adapter already uses another member, or ``cluster`` already has
                an adapter with the same ``prefix``.
            ClusterStoppedError: The lent member has stopped.
        """
        if cluster is not None:
            self._member.borrow(cluster)
        link = await self._member.start_async()
        await link.rest_of_start.wait_async()
        return link.cluster

    async def close(self) -> None:
        """Flush sent messages, and detach from a lent member or stop the layer's own.

        After the layer's own member has stopped, the next use starts a new one.
        """
        await asyncio.to_thread(self._member.close)

    def _running_router(self) -> Router | None:
        """Return the router, unless its member has stopped or belongs to a parent process."""
        router = self._router
        return router if router is not None and router.link is self._member.running else None

    async def _get_router(self) -> Router:
        """Return the router of this process's member, and start both if necessary."""
        if (router := self._running_router()) is not None:
            return router
        link = await self._member.start_async()
        with link.lock:
            if self._router is None or self._router.link is not link:
                self._router = Router(link, prefix=self._prefix, expiry=self.expiry)
            return self._router

    def _check_channel(self, channel: str) -> None:
        self.require_valid_channel_name(channel)
        if "!" not in channel:
            raise NotImplementedError(
                f"{channel!r} is a named channel, and this layer has no work queues:"
                " use a group, or a name from new_channel()"
            )

    async def new_channel(self, prefix: str = "specific") -> str:
        """Open a channel that this process reads, and return the name, which keeps it open."""
        self.require_valid_group_name(prefix)  # the same characters: no "!"
        router = await self._get_router()
        name = router.new_name(prefix)
        self.require_valid_channel_name(name)
        return router.open(name, self.get_capacity(name))

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Send to a channel of any process; raise ChannelFull if it is local and full."""
        self._check_channel(channel)
        body = _encode(message)
        router = self._running_router() or await self._get_router()
        if not await router.send(channel, body):
            raise ChannelFull(channel)
        await asyncio.sleep(0)  # a loop that only sends must let the receivers run

    async def receive(self, channel: str) -> dict[str, Any]:
        """Return the next message of a channel of this process."""
        self._check_channel(channel)
        router = self._running_router()
        if router is None or not router.is_local(channel):
            raise LocalProtocolError(
                f"cannot read {channel!r}: another process created it, or its member has stopped"
            )
        while True:
            message = unpack(await router.receive(channel))
            if isinstance(message, dict):
                return message
            self._member.losses.record_malformed()

    async def group_add(self, group: str, channel: str) -> None:
        """Add a channel of any process to a group."""
        await self._change_group("add", group, channel)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove a channel of any process from a group."""
        await self._change_group("discard", group, channel)

    async def _change_group(self, operation: str, group: str, channel: str) -> None:
        self.require_valid_group_name(group)
        self._check_channel(channel)
        router = await self._get_router()
        await router.change_group(operation, group, channel)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Send to every channel of a group, skipping channels that are full."""
        self.require_valid_group_name(group)
        body = _encode(message)
        router = self._running_router() or await self._get_router()
        await router.send_to_group(group, body)
        await asyncio.sleep(0)  # as in `send`

    async def flush(self) -> None:
        """Drop the unread messages and the group memberships of this process."""
        if (router := self._running_router()) is not None:
            router.flush()


def _encode(message: object) -> bytes:
    if not isinstance(message, dict):
        raise TypeError(f"a message must be a dict, not {type(message).__name__}")
    body = pack(cast("object", message))
    if len(body) > CHANNEL_BYTES_MAX:
        raise _TooLargeError(f"a message has at most {CHANNEL_BYTES_MAX} bytes, not {len(body)}")
    return body
