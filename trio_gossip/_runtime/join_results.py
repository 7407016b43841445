"""The result of each seed of a join, and the error of a join that has failed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import JoinError, NameTakenError, PeerUnreachableError
from trio_gossip._model.events import JoinResult

if TYPE_CHECKING:
    from collections.abc import Sequence

REASONS_MAX: Final = 8
"""Maximum number of seeds named in the message of a :class:`~trio_gossip.JoinError`. The exception
itself holds all of them.
"""


def result_of_seed(text: str, results: Sequence[JoinResult]) -> JoinResult:
    """Return a conflict of names among a seed's results, else a success, else the first failure."""
    if not results:  # its dials were cancelled
        late = PeerUnreachableError(f"{text}: did not respond in time; another seed was joined")
        return JoinResult(text, error=late)
    return max(results, key=lambda result: (_is_name_taken(result), result.joined))


def _is_name_taken(result: JoinResult) -> bool:
    return isinstance(result.error, NameTakenError)


def check_name_free(results: Sequence[JoinResult]) -> None:
    """Raise JoinError if a seed has found this member's name taken, even if others were joined.

    Concurrent dials do not all check the name, so their success does not show that it is free.
    """
    for result in results:
        if isinstance(result.error, NameTakenError):
            failure = JoinError(_describe_failure(result), [result.error])
            failure.results = tuple(results)
            raise failure


def has_left(text: str) -> JoinResult:
    """Return the result of a seed that was not dialled, because this member has left."""
    return JoinResult(text, error=PeerUnreachableError(f"{text}: this member has left"))


def _describe_failure(result: JoinResult) -> str:
    """Return the error of a seed, preceded by the seed unless the error starts with it."""
    reason = str(result.error)
    return reason if reason.startswith(result.seed) else f"{result.seed} ({reason})"


def join_error(results: Sequence[JoinResult]) -> JoinError:
    """Return the error of a join in which every seed has failed."""
    errors = [result.error for result in results if result.error is not None]
    reasons = [_describe_failure(result) for result in results[:REASONS_MAX]]
    if len(results) > REASONS_MAX:
        reasons.append(f"and {len(results) - REASONS_MAX} more")
    failure = JoinError(
        f"none of {len(errors)} seeds could be joined: {'; '.join(reasons)}", errors
    )
    failure.results = tuple(results)
    return failure
