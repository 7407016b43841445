"""Scatter-gather for ``ask_all``: the responses, in order of arrival."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.errors import GossipError, PeerUnreachableError
from trio_gossip._runtime.iterator import BufferedIterator
from trio_gossip._util.exports import exported_from

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable


@exported_from("trio_gossip")
class Replies(BufferedIterator[tuple[str, bytes]]):
    """An async iterator of ``(member name, response)`` pairs; see :meth:`.Cluster.ask_all`.

    Attributes:
        missing: The members that have not responded. Each maps to its error, or to None while its
            response may still arrive.
    """

    def __init__(self, names: Iterable[str], suspects: Iterable[str] = ()) -> None:
        self.missing: dict[str, GossipError | None] = dict.fromkeys(names)
        self._waiting = len(self.missing)
        for suspect in suspects:
            text = f"{suspect}: the call never began, because the member is suspect"
            self.missing[suspect] = PeerUnreachableError(text, may_have_begun=False)
        self._answers: deque[tuple[str, bytes]] = deque()
        self._complete = trio.Event()
        """Set when no call is outstanding. Closing the iterator does not end the calls."""
        super().__init__(self._answers, lambda _: None)
        self._end_if_complete()

    async def wait_for(
        self,
        member: str,
        ask: Callable[[str, str, bytes], Awaitable[bytes]],
        name: str,
        payload: bytes,
    ) -> None:
        """Call one member, and record its response or error."""
        try:
            answer = await ask(member, name, payload)
        except GossipError as error:
            # The traceback refers to this object, and that cycle would keep the payload alive.
            self.missing[member] = error.with_traceback(None)
        else:
            del self.missing[member]
            self._answers.append((member, answer))
            self._wake()
        self._waiting -= 1
        self._end_if_complete()

    def _end_if_complete(self) -> None:
        if not self._waiting:
            self._complete.set()
            self.end()

    def _pop_buffered(self) -> tuple[str, bytes]:
        return self._answers.popleft()
