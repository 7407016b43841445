"""The precautions of a routine removal, after which the key admits nobody.

The removal ends the streams that were opened with the key, and locks out every member that lacks
the new one. A caller who passes ``leaked`` goes without the precautions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState
from trio_gossip.services._keys.report import KeyAnswer, KeyChangeError, KeyReport

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._model.members import Member

SETTLE_SECONDS: Final = 5.0
"""Seconds after the switch to another primary key before a routine removal of the old one begins.
Calls that began before the switch have that long to finish.
"""

_FAILED: Final = KeyAnswer(
    ok=False,
    error="it has failed, and would be locked out; wait for it, forget it, or remove as leaked",
)


def objections(members: Iterable[Member]) -> dict[str, KeyAnswer]:
    """Return a refusal for each member that has failed, because it may only be cut off."""
    names = sorted(member.name for member in members if member.state is MemberState.FAILED)
    return dict.fromkeys(names, _FAILED)


def check_nobody_failed(key_id: bytes, members: Iterable[Member]) -> None:
    """Raise KeyChangeError for the removal of a key if one of ``members`` has failed."""
    if answers := objections(members):
        raise KeyChangeError(KeyReport("remove", key_id.hex(), answers), refused=True)
