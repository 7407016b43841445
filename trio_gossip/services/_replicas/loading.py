"""What a member that loads a replica may conclude when it has obtained no snapshot."""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.errors import AnswerError
    from trio_gossip.services._replicas.search import Search


@attrs.frozen
class Loaded:
    """The result of loading.

    Attributes:
        holder: The member whose state was merged, or None if nobody had one.
        unsent: This member's snapshot from before the merge, if it may add to the holder's state.
            It is usually far smaller than the merged one.
    """

    holder: str | None
    unsent: bytes | None = None


@attrs.frozen
class Unknown:
    """A peer may still supply the state, so the loading has to go on."""

    reason: str


class LoadAttempt:
    """One pass over the holders, each of which is asked for its snapshot at most once.

    Args:
        why_unready: Why this member is not ready as the attempt begins, or None. It may not know
            all its peers then, so becoming ready later does not make this attempt certain.
    """

    def __init__(self, why_unready: str | None) -> None:
        self._doubt = why_unready
        self._failure: AnswerError | None = None
        self._tried = set[str]()

    def untried(self, peers: Sequence[str]) -> list[str]:
        return [peer for peer in peers if peer not in self._tried]

    def on_pull(self, holder: str) -> None:
        self._tried.add(holder)

    def on_unreached(self, reason: str) -> None:
        """Record that a holder was lost before its snapshot arrived. It may have an heir."""
        self._doubt = reason

    def on_failure(self, error: AnswerError) -> None:
        """Record that a holder could not make a snapshot."""
        self._failure = error

    def conclude(
        self, search: Search, peers: Sequence[str], why_unready: str | None
    ) -> Loaded | Unknown:
        """Decide whether nobody holds the state, after a search has found no further holder.

        ``peers`` and ``why_unready`` describe the present, not the start of the attempt.

        Raises:
            AnswerError: There are holders, and it is certain that none can make a snapshot.
        """
        doubt = self._doubt or why_unready or search.doubt(self.untried(peers))
        if doubt is not None:
            return Unknown(doubt if self._failure is None else f"{doubt}; {self._failure}")
        if self._failure is not None:
            raise self._failure
        return Loaded(None)
