"""Routing of Django Channels messages within a process and between processes.

A process subscribes to one topic for all its channels, and to one topic for each group that has a
local channel. A group's topic carries encoded messages. A process's topic carries MessagePack
arrays of an operation, a channel and the operation's arguments. Messages for local channels bypass
the cluster.
"""

# msgpack has no types.
# pyright: reportMissingTypeStubs=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from __future__ import annotations

import asyncio
import math
import secrets
import threading
import time
import weakref
from collections import OrderedDict
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgpack

from trio_gossip import ClusterStoppedError, GossipError, LocalProtocolError
from trio_gossip._model.errors import CallTimeoutError, LocalUnavailableError
from trio_gossip._util.threads import start_in_empty_context
from trio_gossip.contrib._channel import HeldName, LocalChannel, owner_of, token_of, wake

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip.contrib._link import Link

CHANNELS_MAX: Final = 200_000
"""Maximum number of channels of a channel layer in one process. Beyond it, ``new_channel``
closes a channel that nobody is reading (``evicted``), or raises if there is none.
"""

CANDIDATES_MAX: Final = 16
"""Maximum number of channels that ``new_channel`` searches for one whose name was dropped, before
it evicts another.
"""

MEMBERSHIPS_MAX: Final = 1_000_000
"""Maximum number of (group, channel) pairs in one process. Beyond it, ``group_add`` raises."""

CHANNEL_BYTES_MAX: Final = 16 * 1024 * 1024
"""Maximum number of unread bytes in one channel. Beyond it the channel is full, as it is beyond its
``capacity``.
"""

CONFIRM_SECONDS: Final = 5
"""Maximum time in seconds that ``group_add`` and ``group_discard`` wait for the process that owns
the channel. They then raise :exc:`TimeoutError`.
"""

NEWCOMER_SECONDS: Final = 2.0
"""Maximum time in seconds that ``group_add`` waits to hear of the process that owns the channel,
which may have just joined.
"""

ABSENT_MAX: Final = 4096
"""Maximum number of processes that ``group_add`` remembers as ended, so that it waits only once for
each. Beyond it, all are forgotten.
"""

CHECK_SECONDS: Final = 0.25
"""Seconds between two checks that the process which should confirm a change is still a member."""


def pack(value: object) -> bytes:
    """Encode a value as MessagePack, or raise TypeError for an unsupported type."""
    packed: bytes = msgpack.Packer().pack(value)
    return packed


def unpack(data: bytes) -> Any:
    """Decode MessagePack into plain values; return None if it is malformed."""
    try:
        return msgpack.unpackb(data, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException):
        return None


class Router:
    """The router that delivers messages to one member's channels, from any thread or event loop.

    A dedicated thread reads the subscription, since a caller's event loop may last for only one
    call. It handles the items strictly in order, which keeps the order of each process's calls.
    """

    def __init__(self, link: Link, *, prefix: str, expiry: float) -> None:
        self.link = link
        self._losses = link.losses
        self._expiry = expiry
        self._token = token_of(link.name)
        self._process_topic = f"{prefix}/process/"
        self._group_topic = f"{prefix}/group/"
        # Reentrant: the garbage collector may finalize an abandoned `receive` at any point.
        self._lock = threading.RLock()
        self._channels: dict[str, LocalChannel] = {}
        self._unread: OrderedDict[LocalChannel, float] = OrderedDict()
        """The channels on which no ``receive`` waits, with the time at which to check each."""
        self._check_at = -math.inf
        """A time before which none of them is due."""
        self._groups: dict[str, set[LocalChannel]] = {}
        self._memberships = 0
        self._absent: set[str] = set()
        """The tokens of the processes that did not appear while ``group_add`` waited."""
        self._subscription: Any = None  # a process that only sends has none
        self._has_ended = False

    def is_local(self, channel: str) -> bool:
        """Return whether a channel belongs to this member."""
        return owner_of(channel) == self._token

    # -- channels -----------------------------------------------------------------------

    def new_name(self, prefix: str) -> str:
        """Return an unused name for a channel of this member."""
        return f"{prefix.removesuffix('.')}.{self._token}!{secrets.token_hex(12)}"

    def open(self, name: str, capacity: int) -> str:
        """Open a channel, and return the object for its name that keeps it open.

        Channels has no call that closes a channel.
        """
        held = HeldName(name)
        with self._lock:
            self._close_forgotten()
            if len(self._channels) >= CHANNELS_MAX:
                self._make_room()
            if self._subscription is None:
                self._subscribe()
            channel = LocalChannel(name, weakref.ref(held), capacity)
            self._channels[name] = channel
            self._keep(channel)
        return held

    def _keep(self, channel: LocalChannel) -> None:
        """Keep a channel on which no ``receive`` waits for another ``expiry`` seconds."""
        self._unread[channel] = time.monotonic() + self._expiry
        self._unread.move_to_end(channel)

    def _close_forgotten(self) -> None:
        """Close each channel that was not read for ``expiry`` seconds, unless its name is held."""
        now = time.monotonic()
        # Each message calls this, and `_check_at` saves it from looking at the first channel.
        while self._unread and now >= self._check_at:
            channel, due_at = next(iter(self._unread.items()))
            self._check_at = due_at
            if due_at > now:
                break
            if channel.held() is None:
                self._close(channel)
            else:
                self._keep(channel)

    def _make_room(self) -> None:
        """Close a channel that was not read for long, preferably one whose name was dropped."""
        if not self._unread:
            self._losses.record("refused")
            raise LocalUnavailableError(f"a process has at most {CHANNELS_MAX} channels")
        channel = self._pick_for_eviction()
        self._close(channel)
        self._losses.record("evicted", "closed %r to make room for a new channel", channel.name)

    def _pick_for_eviction(self) -> LocalChannel:
        """Choose a channel to close, and keep those that were passed over for longer."""
        for channel in tuple(islice(self._unread, CANDIDATES_MAX)):
            if channel.held() is None:
                return channel
            self._keep(channel)  # so that the next search looks at other channels
        return next(iter(self._unread))

    def _close(self, channel: LocalChannel) -> None:
        """Remove a channel on which no ``receive`` waits, and count its unread messages as lost."""
        del self._channels[channel.name]
        del self._unread[channel]
        for _ in channel.queue:
            self._losses.record("no_channel")
        self._clear(channel)

    def _clear(self, channel: LocalChannel) -> None:
        channel.queue.clear()
        channel.size = 0
        for group in tuple(channel.groups):
            self._discard(group, channel)

    def flush(self) -> None:
        """Drop the unread messages and the group memberships of this process."""
        with self._lock:
            for channel in self._channels.values():
                self._clear(channel)

    async def receive(self, name: str) -> bytes:
        """Return the next message of a local channel. A cancelled call consumes no message."""
        with self._lock:
            if (channel := self._channels.get(name)) is None:
                raise LocalProtocolError(
                    f"cannot read {name!r}: it is closed. Keep the name that new_channel() returned"
                )
            channel.receivers += 1
            self._unread.pop(channel, None)  # a channel that is being read is never closed
        try:
            if channel.queue and channel.time_slice.check_spent():
                await asyncio.sleep(0)
            while True:
                with self._lock:
                    self._expire(channel, time.monotonic())
                    if channel.queue:
                        return channel.pop()
                    if self._has_ended:
                        raise ClusterStoppedError("the channel layer's member has stopped")
                    waiter = asyncio.get_running_loop().create_future()
                    channel.waiters.append(waiter)
                try:
                    await waiter
                finally:
                    with self._lock:
                        if waiter in channel.waiters:  # no message has taken it from the list
                            channel.waiters.remove(waiter)
        finally:
            with self._lock:
                channel.receivers -= 1
                if not channel.receivers:
                    self._keep(channel)

    def _expire(self, channel: LocalChannel, now: float) -> None:
        while channel.queue:
            expires_at, _ = channel.queue[0]
            if expires_at > now:
                break
            channel.pop()
            self._losses.record("expired", "dropped a message that %r did not read", channel.name)

    # -- sending ------------------------------------------------------------------------

    async def send(self, name: str, body: bytes) -> bool:
        """Send to a channel, and return False if it is local and full."""
        if (owner := owner_of(name)) == self._token:
            return self._send_here(name, body)
        await self.link.publish_async(self._process_topic + owner, pack(["send", name, body]))
        return True

    async def send_to_group(self, group: str, body: bytes) -> None:
        """Send to the channels of a group in all processes."""
        await self.link.publish_async(self._group_topic + group, body)
        if group in self._groups:
            self._send_to_group_here(group, body)

    def _operation(self, operation: str, channel: str, *arguments: object) -> tuple[str, bytes]:
        """Return the topic and the payload of an operation on another process's channel."""
        return self._process_topic + owner_of(channel), pack([operation, channel, *arguments])

    def _send_here(self, name: str, body: bytes) -> bool:
        """Queue a message on a local channel, and return False only if the channel is full."""
        with self._lock:
            self._close_forgotten()
            if (channel := self._channels.get(name)) is not None:
                return self._put([channel], body)
        self._losses.record("no_channel")
        return True

    def _send_to_group_here(self, group: str, body: bytes) -> None:
        with self._lock:
            self._close_forgotten()
            self._put(tuple(self._groups.get(group, ())), body)

    def _put(self, channels: Iterable[LocalChannel], body: bytes) -> bool:
        """Queue a message on each channel that is not full. Return False if any was full."""
        now = time.monotonic()
        entry = (now + self._expiry, body)
        waiters: list[asyncio.Future[None]] = []
        all_had_room = True
        for channel in channels:
            # Expired messages must not fill the channel. Testing the first one's time of expiry
            # here saves a call for each channel of a group.
            if channel.queue and channel.queue[0][0] <= now:
                self._expire(channel, now)
            if (
                len(channel.queue) >= channel.capacity
                or channel.size + len(body) > CHANNEL_BYTES_MAX
            ):
                all_had_room = False
                self._losses.record("full", "dropped a message: channel %r is full", channel.name)
                continue
            channel.queue.append(entry)
            channel.size += len(body)
            waiters += channel.waiters
            channel.waiters.clear()
        if waiters:
            wake(waiters)
        return all_had_room

    # -- groups -------------------------------------------------------------------------

    async def change_group(self, operation: str, group: str, name: str) -> None:
        """Apply ``"add"`` or ``"discard"`` to a channel of any process.

        For a remote channel, wait until its process confirms the change, so that the change applies
        to the caller's next message.
        """
        if self.is_local(name):
            self._change_here(operation, group, name)
            return
        reply = self.open(self.new_name("reply"), 1)
        try:
            topic, payload = self._operation(operation, name, group, reply)
            await self.link.publish_async(topic, payload)
            refusal = await self._await_confirmation(name, reply, is_add=operation == "add")
        finally:
            with self._lock:
                if (channel := self._channels.get(reply)) is not None:
                    self._close(channel)
        if refusal:
            raise LocalUnavailableError(refusal.decode(errors="replace"))

    async def _await_confirmation(self, name: str, reply: str, *, is_add: bool) -> bytes:
        """Return why a channel's owner has refused a change, or nothing if it has not."""
        owner = owner_of(name)
        loop = asyncio.get_running_loop()
        began = loop.time()
        while True:
            members = self.link.cluster.members(all=True)
            waited = loop.time() - began
            member = next((known for known in members if token_of(known.name) == owner), None)
            if member is None:
                # An unknown owner has either ended long ago, or has only just joined. An addition
                # waits for it, since the caller's next message to the group would be lost.
                if not is_add or owner in self._absent:
                    break
                if waited >= NEWCOMER_SECONDS:
                    self._remember_absent(owner)
                    break
            elif not member.is_active:  # its channels have ended with it
                break
            elif waited >= CONFIRM_SECONDS:
                raise CallTimeoutError(f"the owner of {name!r} did not confirm the change")
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_SECONDS):
                    return await self.receive(reply)
        self._losses.record("no_channel")  # the name has outlived its process
        return b""

    def _remember_absent(self, owner: str) -> None:
        if len(self._absent) >= ABSENT_MAX:
            self._absent.clear()
        self._absent.add(owner)

    def _change_here(self, operation: str, group: str, name: str) -> None:
        with self._lock:
            if (channel := self._channels.get(name)) is None:
                self._losses.record("no_channel")
            elif operation == "add" and group not in channel.groups:
                self._add(group, channel)
            elif operation == "discard" and group in channel.groups:
                self._discard(group, channel)

    def _add(self, group: str, channel: LocalChannel) -> None:
        if self._memberships >= MEMBERSHIPS_MAX:
            self._losses.record("refused")
            raise LocalUnavailableError(
                f"a process has at most {MEMBERSHIPS_MAX} group memberships"
            )
        if group not in self._groups:
            self._subscription.add(self._group_topic + group)
            self._groups[group] = set()
        self._groups[group].add(channel)
        channel.groups.add(group)
        self._memberships += 1

    def _discard(self, group: str, channel: LocalChannel) -> None:
        self._memberships -= 1
        channel.groups.remove(group)
        self._groups[group].remove(channel)
        if not self._groups[group]:
            del self._groups[group]
            with suppress(LocalProtocolError):  # the member has stopped
                self._subscription.discard(self._group_topic + group)

    # -- messages from other processes --------------------------------------------------

    def _subscribe(self) -> None:
        self._subscription = self.link.subscribe(self._process_topic + self._token)
        reader = threading.Thread(target=self._read, name="trio-gossip-channels", daemon=True)
        start_in_empty_context(reader)

    def _read(self) -> None:
        """Handle other processes' messages until the member stops, then wake all receivers."""
        try:
            with suppress(LocalProtocolError):  # the member has stopped
                for item in self._subscription:
                    if (payload := self.link.accept(item)) is not None:
                        self._handle(item.topic, payload)
        finally:
            with self._lock:
                self._has_ended = True
                channels = self._channels.values()
                wake([waiter for channel in channels for waiter in channel.waiters])

    def _handle(self, topic: str, payload: bytes) -> None:
        if topic.startswith(self._group_topic):
            self._send_to_group_here(topic.removeprefix(self._group_topic), payload)
            return
        match unpack(payload):
            case ["send", str(name), bytes(body)]:
                self._send_here(name, body)
            case ["add" | "discard" as operation, str(name), str(group), str(reply)]:
                self._change_and_confirm(operation, group, name, reply)
            case _:
                self._losses.record_malformed()

    def _change_and_confirm(self, operation: str, group: str, name: str, reply: str) -> None:
        """Apply another process's group change, and send the outcome to its channel ``reply``.

        The outcome is empty, or the reason for a refusal. Errors are not raised, because they would
        end the thread that serves all channels.
        """
        refusal = b""
        try:
            self._change_here(operation, group, name)
        except (GossipError, ValueError) as error:
            refusal = str(error).encode()
        try:
            topic, payload = self._operation("send", reply, refusal)
            self.link.publish(topic, payload)
        except (GossipError, ValueError) as error:
            self._losses.record("refused", "cannot confirm a group change: %r", error)
