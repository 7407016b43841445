"""``confirm`` for threads and asyncio: calls that reach the member together share one task.

A task with its cancel scopes costs about half as much as the write that it confirms.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from trio_gossip._api.blocking.bridge import PendingCall
from trio_gossip._api.blocking.thread_result import ThreadResult
from trio_gossip._model.errors import ClusterStoppedError
from trio_gossip._util.real_clock import check_timeout

if TYPE_CHECKING:
    from trio_gossip._api.blocking.bridge import ThreadBridge
    from trio_gossip._api.cluster import Cluster


class _Group:
    """Some calls with the same timeout, for which one task waits."""

    def __init__(self, timeout: float | None) -> None:
        self.timeout = timeout
        self.scope = trio.CancelScope()
        self.callers: dict[ThreadResult[None], None] = {}
        """In the order of their calls. All count as followers, but for one once the task runs."""


class SharedConfirms:
    """The calls of one proxy. Only :meth:`start` runs outside of the member's thread."""

    def __init__(self, thread: ThreadBridge, inside: Cluster[Any]) -> None:
        self._thread = thread
        self._inside = inside
        self._confirmer = inside._driver.features.confirmer
        self._open: _Group | None = None
        """The group whose task has not begun, so that it will cover every write so far."""
        self._groups: dict[ThreadResult[None], _Group] = {}

    def start(self, timeout: float | None) -> PendingCall[None]:
        """Start a call of :meth:`.Cluster.confirm`."""
        check_timeout(timeout)
        caller: ThreadResult[None] = ThreadResult()
        self._thread.soon(partial(self._add, caller, timeout))
        cancel = partial(self._thread.soon_if_running, partial(self._withdraw, caller))
        return PendingCall(caller, cancel, caller.discard_error)

    def _add(self, caller: ThreadResult[None], timeout: float | None) -> None:
        # Counted now, because tasks start in any order: a later call could take a group's place.
        if not self._confirmer.try_add_follower():
            caller.set_exception(self._confirmer.refuse_as_crowded())
            return
        group = self._open
        if group is not None and group.timeout == timeout:
            self._enter(group, caller)
            return
        group = _Group(timeout)
        self._open = group
        self._enter(group, caller)
        outcome: ThreadResult[None] = ThreadResult()
        outcome.add_done_callback(partial(self._finish, group))
        self._thread.spawn(outcome, group.scope, 0, partial(self._confirm, group))

    def _enter(self, group: _Group, caller: ThreadResult[None]) -> None:
        group.callers[caller] = None
        self._groups[caller] = group

    def _close(self, group: _Group) -> None:
        if self._open is group:
            self._open = None

    async def _confirm(self, group: _Group) -> None:
        self._close(group)
        self._confirmer.remove_followers(1)  # this call takes the place, without a checkpoint
        await self._inside.confirm(group.timeout)

    def _withdraw(self, caller: ThreadResult[None]) -> None:
        group = self._groups.get(caller)
        if group is None:  # it has its result
            return
        if len(group.callers) == 1:
            self._close(group)
            group.scope.cancel()
            return
        del group.callers[caller], self._groups[caller]
        self._confirmer.remove_followers(1)
        caller.set_exception(ClusterStoppedError())  # as for any call that is cancelled

    def _finish(self, group: _Group, outcome: ThreadResult[None]) -> None:
        self._close(group)
        self._confirmer.remove_followers(len(group.callers) - 1)
        error = outcome.exception()
        outcome.discard_error()
        for caller in group.callers:
            del self._groups[caller]
            if error is None:
                caller.set_result(None)
            else:  # each caller adds its own traceback
                caller.set_exception(copy(error))
