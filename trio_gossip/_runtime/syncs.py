"""The streams on which ``confirm`` asks peers to sync their stores.

The opening frame is the first request, and each further one is a byte. So is each response.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._runtime.pump import STREAM_ERRORS, describe_error
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._services import SYNC_SERVICE
from trio_gossip.codec.messages import ServiceRequest
from trio_gossip.services._confirm.copies import Copy, Storage
from trio_gossip.services._rpc.channel import decode_life, encode_life
from trio_gossip.services._state.debtor import PAUSE_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.store.keeper import Keeper

# A refusal is a frame, and begins with a zero byte.
_SYNC: Final = b"\x01"
_FAILED: Final = b"\x03"
_ON_DISK: Final = b"\x04"
_IN_MEMORY: Final = b"\x05"

_ASKS_WHERE: Final = b"\x01"
"""Follows the life in an opening frame. Without it, a member of 0.20 responds with neither
``_ON_DISK`` nor ``_IN_MEMORY``.
"""

_STORAGE_BY_RESPONSE: Final = {_ON_DISK: Storage.DISK, _IN_MEMORY: Storage.MEMORY}


class _NotSyncedError(Exception):
    """A peer has responded, but has not synced."""


class Syncs:
    """The requests to the peers. A peer has a task while it is asked, and for a while afterwards.

    Args:
        progressed: Called when a request has ended.
    """

    def __init__(self, host: DriverHost, progressed: Callable[[], None]) -> None:
        self._host = host
        self._progressed = progressed
        self._copies: dict[str, Copy] = {}
        self._tasks: dict[Copy, trio.lowlevel.ParkingLot] = {}
        """Where each task waits for the next request."""

    def copy_of(self, peer: Member) -> Copy:
        copy = self._copies.get(peer.name)
        if copy is None or (copy.member.life, copy.member.address) != (peer.life, peer.address):
            copy = self._copies[peer.name] = Copy(peer)
        return copy

    def forget(self, name: str) -> None:
        """Forget the copy of a peer that has failed or left."""
        self._copies.pop(name, None)

    def ask(self, copy: Copy) -> None:
        """Ask a peer to sync, if that is due."""
        if not copy.is_due or self._host.stopped:
            return
        if copy in self._tasks:
            self._tasks[copy].unpark_all()
        else:
            self._tasks[copy] = trio.lowlevel.ParkingLot()
            self._host.nursery.start_soon(self._run, copy)

    async def _run(self, copy: Copy) -> None:
        """Use one stream. If it fails, a call that still waits has the peer asked again."""
        first_pause, longest_pause = PAUSE_SECONDS
        try:
            await self._use_stream(copy)
        except (_NotSyncedError, *STREAM_ERRORS) as error:
            pause = longest_pause if copy.failure else first_pause
            is_response = isinstance(error, _NotSyncedError)
            copy.failure = str(error) if is_response else describe_error(error)
            await trio.sleep(pause)
        del self._tasks[copy]
        self._progressed()

    async def _use_stream(self, copy: Copy) -> None:
        """Send the requests that are due, until none has come for a while."""
        config = self._host.config
        peer = copy.member
        with trio.fail_after(config.stream_timeout):
            stream = await self._host.transport.open_stream(peer.address, peer.name)
        payload = encode_life(peer.life) + _ASKS_WHERE
        opening = ServiceRequest(config.name, peer.name, SYNC_SERVICE, payload)
        request = NativeCodec().encode_frame(opening)
        async with stream:
            while copy.is_due:
                wanted = copy.wanted
                with trio.fail_after(config.stream_timeout):
                    await stream.send_all(request)
                    response = bytes(await stream.receive_some(1))
                if response == _FAILED:
                    raise _NotSyncedError("its store cannot be written")
                if response not in _STORAGE_BY_RESPONSE:
                    raise _NotSyncedError("it has closed the connection")
                copy.storage = _STORAGE_BY_RESPONSE[response]
                copy.saved = wanted
                copy.failure = ""
                self._progressed()

                request = _SYNC
                with trio.move_on_after(config.stream_timeout / 2):  # before the peer closes it
                    await self._wait_until_due(copy)

    async def _wait_until_due(self, copy: Copy) -> None:
        while not copy.is_due:
            await self._tasks[copy].park()


async def serve_syncs(
    host: DriverHost, store: Keeper | None, payload: bytes, stream: trio.abc.Stream
) -> None:
    """Sync the store for each request on a stream. A member without a store responds at once."""
    if decode_life(payload) != host.engine.local.life:
        return  # the writer knows what another process had
    success = _IN_MEMORY if store is None else _ON_DISK
    seconds = host.config.stream_timeout
    request = _SYNC
    with suppress(*STREAM_ERRORS):
        while request == _SYNC:
            with trio.fail_after(seconds):
                is_synced = store is None or await store.save_patiently()
                await stream.send_all(success if is_synced else _FAILED)
            with trio.fail_after(seconds):
                request = bytes(await stream.receive_some(1))
