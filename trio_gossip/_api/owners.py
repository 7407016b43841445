"""``cluster.owners`` and ``cluster.run_while_owner``: whose job it is, and doing it there."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeVar, TypeVarTuple

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.callbacks import call_async, check_function
from trio_gossip._runtime.ownership import Job

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.driver import Driver
    from trio_gossip._runtime.ownership import Tag

Args = TypeVarTuple("Args")
Result = TypeVar("Result")


class OwnersMixin:
    """The part of :class:`.Cluster` that says whose job it is."""

    _driver: Driver

    def owners(self, key: str, count: int = 1, *, tag: Tag = None) -> list[Member]:
        """The members that own a key, at this moment and as this member sees it.

        All who see the same members with the same tags get the same answer. When a member goes, its
        keys and only these go to others; a new one takes an equal share from all.

        A suspect member keeps its keys. Suspicion begins at one member, reaches the others one
        after the other, and is mostly refuted: keys would have two owners each time. That a member
        has failed or left is for good, and reaches all within moments.

        Args:
            key: any text.
            count: how many owners it has, the first one first. If that one goes, the second one
                takes its place.
            tag: only members with this tag own it, see :meth:`.Cluster.members`.

        Returns:
            Fewer than ``count``, or none, if there are no more such members.
        """
        if not isinstance(key, str):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise TypeError(f"a key is a text, and not {type(key).__name__}")
        if count < 1:
            raise LocalProtocolError(f"count={count} must be at least 1")
        engine = self._driver.engine
        names = self._driver.ownership.ranking(tag).owners(key, count)
        return [member for name in names if (member := engine.member(name)) is not None]

    async def run_while_owner(
        self,
        key: str,
        function: Callable[[*Args], Awaitable[Result]],
        *args: *Args,
        tag: Tag = None,
        majority_of: int | None = None,
    ) -> Result:
        """Run an async function here whenever this member owns a key, until it has returned.

        Call this at each member that may do the job, once it has joined: one that is alone owns
        every key. The function is cancelled as soon as another member owns the key, and called
        again when the key comes back. What it does in a shielded scope or in a thread is not cut
        short: it goes on beside the new owner, and this waits for its end.

        When the function returns, the job is done here, and this returns the same. Nobody else
        hears of that: give an endless job a loop of its own, and have a one-time job record that it
        is done where all can read it. An exception of the function propagates.

        Gossip is no lock: for a moment a key may have two owners, or none. See :ref:`owners`.

        Args:
            key: as for :meth:`owners`.
            function: what to run.
            args: what to give it.
            tag: as for :meth:`owners`.
            majority_of: how many members the whole cluster is meant to have, and never more. Then
                nothing runs where half of them or fewer are alive: in a partition, one side at most
                goes on.

        Raises:
            LocalProtocolError: the cluster has stopped.
        """
        self.owners(key, tag=tag)  # raises for what is no key or tag
        check_function(function)
        if majority_of is not None and majority_of < 1:
            raise LocalProtocolError(f"majority_of={majority_of} must be at least 1")
        driver, job = self._driver, Job(key, tag, majority_of)
        while True:
            await driver.check_running()
            with driver.ownership.until_it_changes(job) as is_ours:
                if is_ours:
                    return await call_async(function, *args)
                await trio.sleep_forever()
