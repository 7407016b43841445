"""Client managers for python-socketio. Requires the ``socketio`` extra."""

# python-socketio has no types.
# pyright: reportMissingTypeStubs=false, reportUnknownMemberType=false

from __future__ import annotations

import asyncio
import os
import re
from base64 import b64decode, b64encode
from contextlib import suppress
from importlib import metadata
from typing import TYPE_CHECKING, Any, Final

from trio_gossip import LocalProtocolError
from trio_gossip._model.booleans import as_boolean
from trio_gossip._util.enums import label_warning
from trio_gossip.contrib import _losses
from trio_gossip.contrib._member import ProcessMember
from trio_gossip.contrib._rooms import RoomTopics

_LOWEST_VERSION: Final = (5, 16, 2)
"""The oldest python-socketio that the ``socketio`` extra allows."""


def _check_version() -> None:
    """Raise ImportError if python-socketio is too old, as it can be without the extra."""
    try:
        installed = metadata.version("python-socketio")
    except metadata.PackageNotFoundError:  # it is missing, or a frozen program has no metadata
        return
    numbers = tuple(int(number) for number in re.findall(r"\d+", installed))
    if numbers < _LOWEST_VERSION:
        lowest = ".".join(map(str, _LOWEST_VERSION))
        raise ImportError(
            f"the client managers need python-socketio {lowest} or later, not {installed}",
            name="socketio",
        )


_check_version()

try:
    from socketio.async_pubsub_manager import AsyncPubSubManager
    from socketio.packet import Packet
    from socketio.pubsub_manager import PubSubManager
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"{error.name} is not installed: the client managers need trio-gossip[socketio]",
        name=error.name,
    ) from None

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import AsyncIterator, Iterator

    from trio_gossip import BlockingCluster, Cluster, Gap, TopicMessage
    from trio_gossip.contrib._link import Link

__all__ = ["AsyncGossipManager", "GossipManager"]


class _Stopped(BaseException):
    """The signal that ends python-socketio's listener.

    The listener would log an error after a plain return or an ``Exception``.
    """


class _OnTopics:
    """The mixin that both managers share. It must come first in their bases."""

    name = "trio-gossip"

    # python-socketio's class sets these, the first one through `host_id`.
    _host_id: str
    server: Any
    json: Any
    write_only: bool
    channel: str
    rooms: dict[str, dict[Any, Any]]

    def __init__(
        self,
        channel: str = "socketio",
        *,
        write_only: bool = False,
        logger: Any = None,
        json: Any = None,
        **options: Any,
    ) -> None:
        write_only = as_boolean("write_only", write_only)
        base: Any = super()
        base.__init__(channel=channel, write_only=write_only, logger=logger, json=json)
        if warning := label_warning("a client manager's channel", channel):
            _losses.logger.warning("%s", warning)
        own = ("channel", "write_only", "logger", "json")
        self._member = ProcessMember(options, own, f"channel={channel!r}")
        self._topics: RoomTopics | None = None
        self._server_pid = 0
        """The id of the process that serves clients, or 0 before it has begun to."""

    @property
    def host_id(self) -> str:
        """Return an id that differs in each forked worker.

        A manager ignores messages that carry its own id.
        """
        return f"{self._host_id}-{os.getpid()}"

    @host_id.setter
    def host_id(self, value: str) -> None:
        self._host_id = value

    @property
    def counters(self) -> Counter[str]:
        """Return the counts of what this process has lost, by kind.

        ``unheard`` counts the events that asked for an acknowledgement while this manager did not
        listen. :doc:`/guides/adapters` lists the other kinds.
        """
        return self._member.losses.counts()

    @property
    def _is_serving(self) -> bool:
        """Return whether this process serves clients. A job that a server forks does not."""
        return self._server_pid == os.getpid()

    @property
    def _may_listen(self) -> bool:
        """Return whether this process can handle events: it has a server, and not its parent's."""
        has_parents_clients = self._server_pid != 0 and not self._is_serving
        return self.server is not None and not self.write_only and not has_parents_clients

    def _use(self, link: Link, *, listen: bool = False) -> RoomTopics:
        """Return a running member's topics. Subscribe and start the listener if necessary.

        ``listen`` starts it even before the first client, so that acknowledgements arrive.
        """
        topics = self._topics
        # A server that has subscribed with this member needs no lock.
        if topics is not None and topics.link is link and topics.subscription is not None:
            return topics
        with link.lock:
            # After a fork or a `close`, the topics are those of an earlier member.
            if self._topics is None or self._topics.link is not link:
                self._topics = RoomTopics(link, self.channel)
            topics = self._topics
            if topics.subscription is None and (listen or self._is_serving) and self._may_listen:
                topics.subscribe(self.host_id)
                # Clients may have entered rooms before this member started.
                for namespace, rooms in tuple(self.rooms.items()):
                    for room in tuple(rooms):
                        topics.update(namespace, room, is_local=True)
                base: Any = super()
                base.initialize()  # starts the task or thread that calls `_listen`
            return topics

    def basic_enter_room(self, sid: str, namespace: str, room: Any, eio_sid: Any = None) -> None:
        """Add a client of this process to a room, and subscribe to the room."""
        base: Any = super()
        base.basic_enter_room(sid, namespace, room, eio_sid=eio_sid)
        self._room_changed(namespace, room)

    def basic_leave_room(self, sid: str, namespace: str, room: Any) -> None:
        """Remove a client of this process from a room, and unsubscribe after the last one."""
        base: Any = super()
        base.basic_leave_room(sid, namespace, room)
        self._room_changed(namespace, room)

    def _room_changed(self, namespace: str, room: object) -> None:
        """Update the subscription. Without a running member, :meth:`_use` does that later."""
        topics = self._topics
        if topics is not None and topics.link is self._member.running:
            with topics.link.lock:
                topics.update(namespace, room, is_local=room in self.rooms.get(namespace, ()))

    def _check_acknowledgement(self, message: dict[str, Any]) -> None:
        """Count and log an event whose acknowledgement this process would not hear."""
        if not message.get("callback") or self._may_listen:
            return
        if self._is_serving and not self._is_for_others(message):
            return  # the acknowledgement of this process's own client needs no listener
        if self.write_only:
            reason = "the manager is write-only: create it without write_only=True"
        else:
            reason = "this process was forked from a server with clients: create a manager in it"
        text = "call() will time out, and a callback will not run, for the event %r, because %s"
        self._member.losses.record("unheard", text, message.get("event"), reason)

    def _is_for_others(self, message: dict[str, Any]) -> bool:
        """Return whether an event's room has no client here. The base class would encode it."""
        room = message.get("room")
        namespace = message.get("namespace", "")
        return type(room) is str and room not in self.rooms.get(namespace, ())

    def _encode(self, message: dict[str, Any]) -> bytes:
        """Encode a message as JSON. The base class handles bytes only in events."""
        if message.get("method") == "callback" and Packet.data_is_binary(list(message["args"])):
            message = dict(message)
            packet: Any = Packet
            arguments, attachments = packet.deconstruct_binary(list(message.pop("args")))
            encoded = [b64encode(attachment).decode() for attachment in attachments]
            message["binary_args"] = [arguments, *encoded]
        payload: bytes = self.json.dumps(message).encode()
        return payload

    def _decode(self, link: Link, item: TopicMessage | Gap) -> Any:
        """Return another process's message as a dict, or None. The base class decodes nothing."""
        if (payload := link.accept(item)) is None:
            return None
        with suppress(ValueError, TypeError, LookupError, RecursionError):
            message = self.json.loads(payload.decode())
            if isinstance(message["method"], str):
                if "binary_args" in message:
                    arguments, *attachments = message["binary_args"]
                    message["args"] = Packet.reconstruct_binary(
                        arguments, [b64decode(encoded) for encoded in attachments]
                    )
                return message
        link.losses.record_malformed()
        return None


class AsyncGossipManager(_OnTopics, AsyncPubSubManager):  # type: ignore[misc]  # an untyped base
    """The client manager for ``socketio.AsyncServer``.

    Each process that uses it becomes a cluster member.

    Events travel as JSON, which enlarges binary data by a third and non-ASCII text up to threefold.

    Args:
        channel: A name that separates Socket.IO servers that share a cluster.
        write_only: Emit without receiving, for example from a script.
        logger: Passed to python-socketio's manager.
        json: Passed to python-socketio's manager.
        options: Arguments for :func:`~trio_gossip.open_member`.
    """

    thread: asyncio.Task[None]  # python-socketio's name for the listener

    def initialize(self) -> None:
        """Note that this process is a server. It subscribes before it accepts its first client."""
        self._server_pid = os.getpid()
        if (link := self._member.running) is not None:
            self._listen_on(link)

    def _listen_on(self, link: Link) -> RoomTopics:
        """Return a member's topics, with a listener in an event loop that is still running.

        A program may call :meth:`start` in a loop that ends before the server's loop begins.
        """
        with link.lock:
            topics = self._topics
            if topics is not None and topics.link is link and topics.subscription is not None:
                listener = self.thread
                if listener.done() or not listener.get_loop().is_running():
                    link.unsubscribe(topics.subscription)  # its unread events are out of date
                    self._topics = None
            return self._use(link, listen=True)

    async def start(self, cluster: Cluster[Any] | BlockingCluster | None = None) -> BlockingCluster:
        """Start a member ahead of the first use, or use the program's, and return it.

        Like :func:`~trio_gossip.open_member`, this waits for the cluster's keys.

        Args:
            cluster: A running member to use in place of the adapter's own; see :ref:`lend-member`.

        Raises:
            LocalProtocolError: The adapter already uses another member, or ``cluster`` already has
                an adapter with the same ``channel``.
            ClusterStoppedError: The lent member has stopped.
        """
        if cluster is not None:
            self._member.borrow(cluster)
        link = await self._member.start_async()
        self._listen_on(link)
        await link.rest_of_start.wait_async()
        return link.cluster

    async def close(self) -> None:
        """Flush emitted messages, and detach from a lent member or stop the manager's own."""
        await asyncio.to_thread(self._member.close)

    async def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        """Start the member if necessary, and register a client."""
        await self._prepare_for_client()
        base: Any = super()
        return await base.pre_connect(eio_sid, namespace)

    async def connect(self, sid: str, namespace: str) -> Any:
        """Start the member if necessary, and accept a client.

        Older versions of python-socketio call only this, and not :meth:`pre_connect`.
        """
        await self._prepare_for_client()
        base: Any = super()
        return await base.connect(sid, namespace)

    async def _prepare_for_client(self) -> None:
        self._server_pid = os.getpid()
        if not self.write_only:
            self._listen_on(await self._member.start_async())

    async def _handle_emit(self, message: dict[str, Any]) -> None:
        if not self._is_for_others(message):
            await super()._handle_emit(message)

    async def _publish(self, data: dict[str, Any]) -> None:
        link = self._member.running or await self._member.start_async()
        self._check_acknowledgement(data)
        topics = self._listen_on(link) if data.get("callback") else self._use(link)
        await topics.link.publish_async(topics.topic_for(data), self._encode(data))

    async def _listen(self) -> AsyncIterator[Any]:  # pyright: ignore[reportIncompatibleMethodOverride] - the base iterates over it
        topics = self._topics
        assert topics is not None
        with suppress(LocalProtocolError):  # the member has stopped
            async for item in topics.subscription:
                if (message := self._decode(topics.link, item)) is not None:
                    yield message
        raise _Stopped

    async def _thread(self) -> None:
        with suppress(_Stopped):
            await super()._thread()


class GossipManager(_OnTopics, PubSubManager):  # type: ignore[misc]  # an untyped base
    """The client manager for ``socketio.Server`` with threads, and for synchronous code that emits.

    The arguments are those of :class:`AsyncGossipManager`.
    """

    def initialize(self) -> None:
        """Subscribe before the server accepts its first client, so that no message is missed."""
        self._server_pid = os.getpid()
        try:
            if not self.write_only:
                self._start_listening()
        except BaseException:
            self.server.manager_initialized = False  # the next client tries again
            raise

    def start(self) -> BlockingCluster:
        """Start the member ahead of the first use, and return it.

        Like :func:`~trio_gossip.start_member`, this waits for the cluster's keys.
        """
        link = self._start_listening()
        link.rest_of_start.wait()
        return link.cluster

    def _start_listening(self) -> Link:
        return self._use(self._member.start(), listen=True).link

    def close(self) -> None:
        """Flush emitted messages and leave the cluster."""
        self._member.close()

    def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        """Start the member if necessary, and register a client."""
        self._prepare_for_client()
        base: Any = super()
        return base.pre_connect(eio_sid, namespace)

    def connect(self, sid: str, namespace: str) -> Any:
        """Start the member if necessary, and accept a client, as in :class:`AsyncGossipManager`."""
        self._prepare_for_client()
        base: Any = super()
        return base.connect(sid, namespace)

    def _prepare_for_client(self) -> None:
        self._server_pid = os.getpid()
        if not self.write_only:
            self._start_listening()

    def _handle_emit(self, message: dict[str, Any]) -> None:
        if not self._is_for_others(message):
            super()._handle_emit(message)

    def _publish(self, data: dict[str, Any]) -> None:
        link = self._member.running or self._member.start()
        self._check_acknowledgement(data)
        topics = self._use(link, listen=bool(data.get("callback")))
        is_job = not self._is_serving  # it may end without running exit handlers
        topics.link.publish(topics.topic_for(data), self._encode(data), confirm=is_job)

    def _listen(self) -> Iterator[Any]:
        topics = self._topics
        assert topics is not None
        with suppress(LocalProtocolError):  # the member has stopped
            for item in topics.subscription:
                if (message := self._decode(topics.link, item)) is not None:
                    yield message
        raise _Stopped

    def _thread(self) -> None:
        with suppress(_Stopped):
            super()._thread()
