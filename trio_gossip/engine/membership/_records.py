"""From claims and wire numbers to members, and back."""

from __future__ import annotations

from typing import Final

from trio_gossip._model.members import Member, MemberState
from trio_gossip.codec.messages import Alive, Dead, Record

STATE_BY_NUMBER: Final = (
    MemberState.ALIVE,
    MemberState.SUSPECT,
    MemberState.FAILED,
    MemberState.LEFT,
)
"""The states by their number in a push/pull record, which is memberlist's."""

_NUMBER_BY_STATE: Final = {state: number for number, state in enumerate(STATE_BY_NUMBER)}


def claimed_member(claim: Alive) -> Member:
    """The member that an alive claim describes."""
    return Member(
        claim.name,
        claim.address,
        MemberState.ALIVE,
        claim.incarnation,
        claim.meta,
        claim.versions,
        life=claim.life,
    )


def claim_of(source: Record | Member) -> Alive:
    """A member, or a record of one, as the alive message that it makes of itself."""
    return Alive(
        source.incarnation,
        source.name,
        source.address,
        source.meta,
        source.versions,
        life=source.life,
    )


def describes_same_process(claim: Alive | Record | Member, member: Member) -> bool:
    """True when both describe one process: all that a member says of itself but its incarnation."""
    return (
        claim.address == member.address
        and claim.meta == member.meta
        and claim.versions == member.versions
        and not is_different_process(claim, member)
    )


def is_different_process(claim: Alive | Record | Member, member: Member) -> bool:
    """True when the two are known to be different processes of one name."""
    return claim.life != member.life and bool(claim.life and member.life)


def with_state(member: Member, state: MemberState, incarnation: int) -> Member:
    """The same member in another state (attrs.evolve costs twice as much)."""
    return Member(
        member.name,
        member.address,
        state,
        incarnation,
        member.meta,
        member.versions,
        life=member.life,
    )


def dead_claim(name: str, incarnation: int, state: MemberState, reporter: str) -> Dead:
    """How a member ended: in its own words if it left, else in those of ``teller``."""
    return Dead(incarnation, name, name if state is MemberState.LEFT else reporter)


def record_of(member: Member) -> Record:
    """A member as a record of a push/pull."""
    return Record(
        member.name,
        member.address,
        member.meta,
        member.versions,
        member.incarnation,
        _NUMBER_BY_STATE[member.state],
        member.life,
    )
