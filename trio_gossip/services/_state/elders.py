"""Finding the members that started before this one, and so may have more of the state."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip.engine._service import Host


def is_active(host: Host, name: str) -> bool:
    """Return whether the named member is alive or suspect."""
    member = host.find(name)
    return member is not None and member.is_active


def find_elder(host: Host, name: str) -> Member | None:
    """Return the named member if it started before this one."""
    me = host.find(host.name)
    member = host.find(name)
    if me is None or member is None:
        return None
    # A life is the start time, or 0 if the member does not report it.
    return member if 0 < member.life < me.life else None


def choose_eldest(host: Host, eldest: Member | None, elder: Member) -> Member:
    """Return the member that started first, given the ``eldest`` before ``elder`` appeared."""
    if eldest is None or not _is_still_running(host, eldest):
        others = (other for other in host.members() if other.life and other.name != elder.name)
        eldest = min(others, key=lambda other: other.life, default=host.find(host.name))
    return elder if eldest is None or elder.life < eldest.life else eldest


def _is_still_running(host: Host, member: Member) -> bool:
    """Return whether a member is active, and has not restarted since it was looked up."""
    current = host.find(member.name)
    return current is not None and current.is_active and current.life == member.life
