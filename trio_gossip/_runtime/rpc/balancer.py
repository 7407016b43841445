"""One of several members gets a question: the least busy, or the first that has a place for it."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import (
    AnswerError,
    GossipError,
    LocalProtocolError,
    PeerUnreachableError,
    QuestionRefusedError,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from trio_gossip._runtime.rpc.client import Claim, RpcClient

AGAIN_SECONDS: Final = 1.0
"""Seconds after which a member is asked anew for a place if it could not be reached, or does not
let this one wait. All others tell when they have a place."""


class Balancer:
    """A question for one of several members.

    Args:
        questions: knows who is busy with ours, and when members come and go.
        tag: what these members have.
        names: those that there are now.
        ask: asks one of them; with a claim as soon as it has a place, and if that is still wanted.
        handler: the name of the handler that is called.
        again: whether another one is asked when the first has died over it.
    """

    def __init__(
        self,
        questions: RpcClient,
        tag: object,
        names: Callable[[], list[str]],
        ask: Callable[[str, Claim | None], Awaitable[bytes]],
        *,
        handler: str,
        again: bool,
    ) -> None:
        self._questions = questions
        self._tag = tag
        self._names = names
        self._call = ask
        self._handler = handler
        self._again = again

    async def _ask(self, member: str, claim: Claim | None) -> bytes:
        """Call one member, and record whether its handler raised."""
        outliers = self._questions.outliers
        try:
            answer = await self._call(member, claim)
        except AnswerError:
            outliers.record_error(member, self._handler, trio.current_time())
            raise
        outliers.record_success(member, self._handler)
        return answer

    def _is_avoided(self, member: str) -> bool:
        return self._questions.outliers.is_avoided(member, self._handler, trio.current_time())

    def _rank(self, member: str) -> tuple[bool, tuple[int, int], float]:
        """Return a sort key. Without the random part, all callers would start at one member."""
        return self._is_avoided(member), self._questions.load(member), self._questions.rng.random()

    def _preferred(self) -> list[str]:
        """Return the members that are not avoided, or all if every one is."""
        names = self._names()
        return [each for each in names if not self._is_avoided(each)] or names

    async def ask_now(self) -> bytes:
        """Try one member after another, and those that keep failing last."""
        return await self._ask_in_turn(self._names)

    async def _ask_in_turn(self, candidates: Callable[[], list[str]]) -> bytes:
        """Call members until one accepts, or raise the error of the last one."""
        failure: GossipError = QuestionRefusedError(f"no live member has the tag {self._tag!r}")
        tried: set[str] = set()
        while names := [each for each in candidates() if each not in tried]:
            tried.add(found := min(names, key=self._rank))
            try:
                return await self._ask(found, None)
            except QuestionRefusedError as error:
                failure = error
            except PeerUnreachableError as error:
                if error.may_have_begun and not self._again:
                    raise
                failure = error
        await trio.lowlevel.checkpoint()
        raise failure

    async def ask_when_free(self) -> bytes:
        """Ask as before, and while nobody takes it wait at all members for the first place."""
        # A failing member always has a free slot, so waiting for the others is better.
        ask: Callable[[], Awaitable[bytes]] = partial(self._ask_in_turn, self._preferred)
        while True:
            try:
                return await ask()
            except QuestionRefusedError:
                pass
            except PeerUnreachableError as error:
                if error.may_have_begun and not self._again:
                    raise
            ask = _WaitQueue(self._questions, self._names, self._preferred, self._ask).wait


class _WaitQueue:
    """One question that waits at several members."""

    def __init__(
        self,
        questions: RpcClient,
        names: Callable[[], list[str]],
        preferred: Callable[[], list[str]],
        ask: Callable[[str, Claim | None], Awaitable[bytes]],
    ) -> None:
        self._questions = questions
        self._names = names
        self._preferred = preferred
        self._ask = ask
        self._waiting: dict[str, trio.CancelScope] = {}
        self._looking = trio.CancelScope()
        self._taken_by: str | None = None
        self._end: bytes | GossipError = b""

    async def wait(self) -> bytes:
        """Return the answer of the member that took it, or raise its error."""
        async with trio.open_nursery() as nursery:
            with self._looking:
                while True:
                    for name in self._names():
                        if name not in self._waiting:
                            self._waiting[name] = trio.CancelScope()
                            nursery.start_soon(self._wait_at, name)
                    await self._questions.changed.park()
                    if self._questions.is_over:
                        self._end = LocalProtocolError("the cluster has stopped")
                        self._leave("")
        if isinstance(self._end, GossipError):
            raise self._end
        return self._end

    async def _wait_at(self, name: str) -> None:
        def claim() -> bool:
            # The member may have left, dropped its tag or begun to fail during the wait.
            if self._taken_by is None and name in self._preferred():
                self._taken_by = name
                self._leave(name)
            return self._taken_by == name

        with self._waiting[name]:
            while name in self._names():
                if name not in self._preferred():
                    await trio.sleep(AGAIN_SECONDS)
                    continue
                try:
                    self._end = await self._ask(name, claim)
                except (QuestionRefusedError, PeerUnreachableError) as error:
                    self._end = error
                except GossipError as error:
                    if self._taken_by is None and name in self._names():
                        self._taken_by = name  # it is a question that nobody can be asked
                        self._leave(name)
                    self._end = error
                if self._taken_by == name:
                    return
                await trio.sleep(AGAIN_SECONDS)
        del self._waiting[name]

    def _leave(self, name: str) -> None:
        """Wait at no other member any more."""
        self._looking.cancel()
        for other, scope in self._waiting.items():
            if other != name:
                scope.cancel()
