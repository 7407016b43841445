"""What one process knows about another: frozen values, safe to keep and to share."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

import attrs

from trio_gossip._model.addresses import Address
from trio_gossip._model.tags import unpack_tags
from trio_gossip._util.exports import exported_from

NAME_BYTES_MAX: Final = 255
"""Longest member name in UTF-8 bytes; one length byte in memberlist's own wire formats. A longer
one of our own raises ``ConfigError``, and what comes with one is dropped."""

META_BYTES_MAX: Final = 512
"""Most metadata a member may announce, as in memberlist: an alive message must fit a packet. More
of our own raises ``ConfigError``, and what comes with more is dropped."""

EXCHANGE_MODES: Final = ("push-pull", "push", "pull")
"""What an exchange of tables moves; the wire has the place in this list."""

INCARNATION_MAX: Final = 2**62
"""No claim above this is believed: its packet is dropped. Our own never rises above it; a count of
seconds since 1970 never reaches it."""

INCARNATION_JUMP_MAX: Final = 2**40
"""No claim raises the incarnation that is known of a member, or 0, by more: what it says above
counts as that much. So a forged claim can always be refuted, and cannot use up the numbers. We ask
the member itself by stream, where its own word counts whole."""

LIFE_MAX: Final = 2**52 - 1
"""Largest identifier of a life: microseconds since 1970, for the next eighty years. A larger one
counts as not known."""


@exported_from("trio_gossip")
class MemberState(StrEnum):
    """The public life of a member. Compares equal to its plain text value."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    """Probes failed; it has some seconds to refute. Still counted as a member."""
    FAILED = "failed"
    """Others declared it dead."""
    LEFT = "left"
    """It said itself that it left."""

    @property
    def is_active(self) -> bool:
        """Alive or suspect: the members that probes, gossip and formulas count."""
        return self in _ACTIVE


_ACTIVE: Final = (MemberState.ALIVE, MemberState.SUSPECT)
"""To look up a member of an enum takes longer than the comparison, which is made for each row."""


@exported_from("trio_gossip")
@attrs.frozen(slots=True, weakref_slot=False)
class Versions:
    """The six version bytes of memberlist: what a member can speak and what it does.

    ``protocol_*`` is this library's wire; ``user_*`` belongs to the application.
    """

    protocol_min: int = 1
    protocol_max: int = 1
    protocol: int = 1
    user_min: int = 0
    user_max: int = 0
    user: int = 0

    def pack(self) -> bytes:
        """The six values as six bytes, in declaration order."""
        return bytes(
            (
                self.protocol_min,
                self.protocol_max,
                self.protocol,
                self.user_min,
                self.user_max,
                self.user,
            )
        )


VERSIONS_DEFAULT: Final = Versions().pack()
"""The version bytes of a member that sets nothing; shared, so that it costs memory once."""


@exported_from("trio_gossip")
@attrs.frozen(slots=True, weakref_slot=False)
class Member:
    """A snapshot of one member, never changed after it was made.

    Attributes:
        name: unique in the cluster.
        address: where its transport listens.
        state: see :class:`MemberState`.
        incarnation: grows whenever the member refutes an accusation or announces a change; only it
            may raise it.
        meta: at most 512 bytes chosen by the member.
        versions: six bytes, see :class:`Versions`.
        life: tells this process from others that had the name before: the same for as long as it
            runs, and another one after a restart. A number of microseconds since 1970, at which it
            began by its own clock. 0 where that is not known, as of an older version.
    """

    name: str
    address: Address
    state: MemberState
    incarnation: int
    meta: bytes = b""
    versions: bytes = VERSIONS_DEFAULT
    life: int = attrs.field(default=0, kw_only=True, eq=False)

    @property
    def is_active(self) -> bool:
        """True while the member is alive or suspect."""
        return self.state in _ACTIVE

    @property
    def tags(self) -> dict[str, str]:
        """Its metadata as names and values; empty where it is something else."""
        return unpack_tags(self.meta)


@exported_from("trio_gossip")
@attrs.frozen(slots=True, weakref_slot=False)
class Candidate(Member):
    """What the ``admit`` hook of :class:`~trio_gossip.Config` is asked about.

    Attributes:
        authenticated_names: the names for which the transport vouches, if the member says this of
            itself on a stream on which it does: :class:`.TLSTransport` gives those of the
            certificate, and ``name`` is one of them. Empty for everything else: what others tell of
            a member, what comes in packets, and all that comes without certificates. Most members
            hear of most others first from somebody else, so do not refuse a candidate for having no
            names: that keeps honest members out.
    """

    authenticated_names: tuple[str, ...] = ()


def name_error(name: str) -> str | None:
    """Say in a few words why ``name`` cannot name a member; None when it can."""
    if not name:
        return "is empty"
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        return "is not valid Unicode"
    if size > NAME_BYTES_MAX:
        return f"is longer than {NAME_BYTES_MAX} bytes"
    if not name.isprintable():
        return "has a control or unprintable character"
    return None
