"""Routing for ``ask_owner`` with ``wait=True``: a call queues at a busy owner, or waits for one.

It uses the same queue on the called member as ``ask_any``, but accepts a slot from only one member.
A queue does not report a missing handler, so that is the owner that has refused the call as busy.
An unreachable owner is treated as it is without ``wait``.

At an owner that lacks the handler, the call queues only to learn when that changes. It declines the
slot, and starts again at the top of the key's ranking.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.errors import ClusterStoppedError, GossipError, QuestionRefusedError
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._runtime.rpc.client import HandlerWatch
from trio_gossip._runtime.rpc.owner import OwnerRouter
from trio_gossip._runtime.rpc.waiting import RETRY_SECONDS, waiting
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._rpc.caller import TooManyCallsError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AbstractContextManager

    from trio_gossip._runtime.quorum import Quorum
    from trio_gossip._runtime.rpc.client import RpcClient
    from trio_gossip._runtime.rpc.deadlines import Deadline
    from trio_gossip.services._rpc.caller import Claim


class WaitingOwnerRouter(OwnerRouter):
    """The choice of owners for one call that may wait. Other arguments are as for the base class.

    Args:
        ask: Calls one member. Given a claim callback, it waits for a slot first.
        deadline: The deadline of the call, which the caller enforces.
    """

    def __init__(
        self,
        client: RpcClient,
        owners: Callable[[int], list[str]],
        ask: Callable[..., Awaitable[bytes]],
        *,
        handler: str,
        again: bool,
        deadline: Deadline | None,
        quorum: Quorum | None = None,
        tag: object = None,
    ) -> None:
        super().__init__(client, owners, ask, again=again, is_patient=True, quorum=quorum, tag=tag)
        self._ask_when_free: Callable[[str, Claim], Awaitable[bytes]] = ask
        self._handler = handler
        self._deadline = deadline
        self._busy: str | None = None
        """The owner that has refused the latest attempt as busy."""

    async def _ask_in_turn(self) -> bytes:
        """Call the key's owner. If no member can own it, wait for one that can."""
        while True:
            try:
                return await super()._ask_in_turn()
            except QuestionRefusedError as error:
                if error.reason not in ("no member", "no handler", "leaving"):
                    raise
                cause = str(error)
            await self._wait_for_owner(cause)

    async def _wait_for_owner(self, cause: str) -> None:
        """Pause after a pass that found no owner, until another pass may find one."""
        client = self._client
        if client.observer is not None and not self._skipped:
            client.observer.call_waits_for_member(self._handler)
        with waiting(client, self, self._handler, self._deadline, lambda: cause):
            if self._skipped:
                await trio.sleep(RETRY_SECONDS)  # an owner may grant a slot, and yet refuse again
            try:
                await self._watch_owners()
            except BaseExceptionGroup as group:
                raise_unwrapped(group)
        if client.is_stopped:
            raise ClusterStoppedError
        self._skipped.clear()
        self._move_deadline = None

    async def _watch_owners(self) -> None:
        """Wait until the key has other owners than those that have refused, or one has changed."""
        client = self._client
        refusing = set(self._skipped)
        async with ProtectedNursery() as watchers:
            end_wait = watchers.cancel_scope.cancel
            for name in self._skipped:
                watchers.start_soon(self._share_watch, name, end_wait)
            while set(self._owners(len(refusing) + 1)) == refusing and not client.is_stopped:
                # This member's drain would wait for the watchers, as for calls that are served.
                if refusing and client.last_resort is not None:
                    break
                await client.changed.park()
            end_wait()

    async def _share_watch(self, name: str, end_wait: Callable[[], None]) -> None:
        """Watch an owner for all calls of the handler, or wait for the call that does.

        If each queued there, they would use up the open calls that other handlers need.
        """
        watch = self._client.watches.setdefault((name, self._handler), HandlerWatch())
        known = watch.changes

        def on_change() -> None:
            watch.changes += 1
            end_wait()

        async with watch.turn:
            if watch.changes == known:
                await self._watch_for_handler(name, on_change, on_change)
            end_wait()

    async def _prepare_retry(self, owner: str, error: Exception) -> bool:
        if isinstance(error, TooManyCallsError):
            with self._waiting_at(owner):
                await self._wait_for_change(owner, RETRY_SECONDS)
            return True
        if isinstance(error, QuestionRefusedError) and error.reason == "busy":
            self._busy = owner
            self._move_deadline = None  # it has been reached, so a later outage gets the full time
            return True
        return await super()._prepare_retry(owner, error)

    async def _attempt(self, owner: str) -> bytes:
        is_busy = owner == self._busy
        self._busy = None
        if not is_busy:
            return await super()._attempt(owner)

        try:
            with self._client.retrying(self._serial, owner):
                response = await self._queue_at(owner)
        except BaseExceptionGroup as group:
            raise_unwrapped(group)
        if response is not None:
            return response
        self._forget_catching_up()
        raise QuestionRefusedError(f"{owner} is busy", reason="busy")

    async def _queue_at(self, owner: str) -> bytes | None:
        """Call an owner when it has a free slot. Return None if the call must be routed anew."""
        # No event announces that an owner has caught up, and has its key back from a stand-in.
        patience = RETRY_SECONDS if self._catching_up() else math.inf
        queueing = trio.move_on_after(patience)
        watching = trio.CancelScope()

        def leave_queue() -> None:
            if not watching.cancel_called:  # a slot may have come before a watcher has run
                queueing.cancel()

        async def follow_key() -> None:
            with watching:
                async with ProtectedNursery() as watchers:
                    for name, refusal in self._skipped.items():
                        if refusal.reason == "no handler":
                            watchers.start_soon(self._watch_for_handler, name, leave_queue)
                    while self._is_still_owner(owner):
                        await self._client.changed.park()
                    leave_queue()

        def claim() -> bool:
            # A request that is sent must not be cancelled here, or it could run twice.
            if queueing.cancel_called or not self._is_still_owner(owner):
                queueing.cancel()
                return False
            queueing.deadline = math.inf
            watching.cancel()
            end_wait()
            return True

        response = None
        with self._waiting_at(owner) as end_wait:
            async with ProtectedNursery() as nursery:
                with queueing:
                    nursery.start_soon(follow_key)
                    try:
                        response = await self._ask_when_free(owner, claim)
                    except QuestionRefusedError as error:
                        if error.reason != "busy" and not queueing.cancel_called:
                            raise
                        await trio.sleep(RETRY_SECONDS)  # even its queue is full
                watching.cancel()
        return response

    async def _watch_for_handler(
        self, name: str, on_added: Callable[[], None], on_failure: Callable[[], None] = lambda: None
    ) -> None:
        """Report when an owner that lacked the handler adds it, and so has its key back.

        ``on_failure`` is called after an error with which the call itself might end there.
        """

        def decline() -> bool:
            # Only a member with the handler grants a slot. Nothing else announces a new handler.
            self._skipped.pop(name, None)
            on_added()
            return False

        while name in self._skipped:
            try:
                await self._ask_when_free(name, decline)
            except QuestionRefusedError as error:
                if error.reason == "too large":  # it never queues, with or without the handler
                    on_failure()
            except TooManyCallsError:
                pass  # some of those calls will end
            except GossipError:
                on_failure()
            await trio.sleep(RETRY_SECONDS)

    def _is_still_owner(self, owner: str) -> bool:
        # A member that has gone may come back under its name, and then its refusal does not hold.
        ranked = self._owners(len(self._skipped) + 2)
        for name in self._skipped.keys() - ranked:
            del self._skipped[name]
        return owner == self.choose()

    def _waiting_at(self, owner: str) -> AbstractContextManager[Callable[[], object]]:
        cause = f"the key's owner, {owner}, is busy"
        return waiting(self._client, self, self._handler, self._deadline, lambda: cause)
