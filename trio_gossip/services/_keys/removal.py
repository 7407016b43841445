"""The precautions of a routine removal, after which the key admits nobody.

The removal ends the streams that were opened with the key, and locks out every member that lacks
the new one. A caller who passes ``leaked`` goes without the precautions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.members import MemberState
from trio_gossip.services._keys.report import KeyAnswer, KeyChangeError, KeyReport

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from trio_gossip._model.members import Member

SETTLE_SECONDS: Final = 5.0
"""Seconds after the switch to another primary key before a routine removal of the old one begins.
Calls that began before the switch have that long to finish.
"""

_ADVICE: Final = "wait for it, forget it, or remove as leaked"
_FAILED: Final = KeyAnswer(ok=False, error=f"it has failed, and would be locked out; {_ADVICE}")

_LISTS_FAILED: Final = "it lists a failed member: "
"""Coordinators recognize the warning by these words, so they must not change."""


def objections(members: Iterable[Member]) -> dict[str, KeyAnswer]:
    """Return a refusal for each member that has failed, because it may only be cut off."""
    names = sorted(member.name for member in members if member.state is MemberState.FAILED)
    return dict.fromkeys(names, _FAILED)


def failure_warning(members: Iterable[Member]) -> str:
    """Return the warning for the check of a removal, or ``""`` if none of ``members`` has failed.

    The coordinator may have started after the failure, and then knows nothing of it. This is no
    error, because a request does not say whether its removal is routine.
    """
    names = list(objections(members))
    return _LISTS_FAILED + names[0] if names else ""


def objections_in(answers: Mapping[str, KeyAnswer]) -> dict[str, KeyAnswer]:
    """Return a refusal in place of each answer that has a :func:`failure_warning`."""
    return {
        name: attrs.evolve(answer, ok=False, error=f"{answer.warning}; {_ADVICE}", warning="")
        for name, answer in answers.items()
        if answer.ok and answer.warning.startswith(_LISTS_FAILED)
    }


def check_nobody_failed(key_id: bytes, members: Iterable[Member]) -> None:
    """Raise KeyChangeError for the removal of a key if one of ``members`` has failed."""
    if answers := objections(members):
        raise KeyChangeError(KeyReport("remove", key_id.hex(), answers), refused=True)
