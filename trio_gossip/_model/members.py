"""Immutable snapshots of cluster members, which are safe to keep and to share between threads."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

import attrs

from trio_gossip._model.addresses import Address
from trio_gossip._model.tags import unpack_tags
from trio_gossip._util.exports import exported_from

NAME_BYTES_MAX: Final = 255
"""Maximum length of a member name in UTF-8 bytes, so that it fits a one-byte length field as in
memberlist's formats. A longer local name raises ``ConfigError``, and a message with a longer name
is dropped.
"""

META_BYTES_MAX: Final = 512
"""Maximum size of a member's metadata, as in memberlist, so that an alive message fits in a packet.
Larger local metadata raises ``ConfigError``, and a message with larger metadata is dropped.
"""

EXCHANGE_MODES: Final = ("push-pull", "push", "pull")
"""The directions of a push/pull exchange. The value on the wire is the index in this tuple."""

INCARNATION_MAX: Final = 2**62
"""Highest valid incarnation number. A packet with a higher one is dropped. The local incarnation
never exceeds it, and neither does a count of seconds since 1970.
"""

INCARNATION_JUMP_MAX: Final = 2**40
"""Maximum amount by which one claim can raise a member's known incarnation, which is 0 for an
unknown member. A higher claim is clamped, so a forged claim can always be refuted and cannot
exhaust the numbers. The member itself is then asked over a stream, where its own claim is not
clamped.
"""

LIFE_MAX: Final = 2**52 - 1
"""Maximum value of ``Member.life``: enough microseconds since 1970 for the next eighty years. A
larger value is treated as unknown.
"""

FEATURE_BITS_MAX: Final = 512
"""Maximum number of bits in ``Member.features``. A larger value is treated as unknown."""


@exported_from("trio_gossip")
class MemberState(StrEnum):
    """The state of a member. Each value compares equal to its plain string."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    """The member failed a probe, and has some seconds to refute. It still counts as a member."""
    FAILED = "failed"
    """The member was declared dead by the failure detector."""
    LEFT = "left"
    """The member left the cluster gracefully."""

    @property
    def is_active(self) -> bool:
        """Return whether the state is alive or suspect.

        Only active members are monitored by the failure detector and count towards the cluster
        size.
        """
        return self in _ACTIVE


_ACTIVE: Final = (MemberState.ALIVE, MemberState.SUSPECT)
"""The active states, cached because looking up an enum member costs more than the comparison."""


@exported_from("trio_gossip")
@attrs.frozen(slots=True, weakref_slot=False)
class Versions:
    """The protocol versions that a member supports and uses, as in memberlist's six version bytes.

    The ``protocol_*`` fields describe this library's wire format. The ``user_*`` fields belong to
    the application.
    """

    protocol_min: int = 1
    protocol_max: int = 1
    protocol: int = 1
    user_min: int = 0
    user_max: int = 0
    user: int = 0

    def pack(self) -> bytes:
        """Return the six values as six bytes, in declaration order."""
        return bytes(attrs.astuple(self))


VERSIONS_DEFAULT: Final = Versions().pack()
"""The default version bytes, shared between members to save memory."""


@exported_from("trio_gossip")
@attrs.frozen(slots=True, weakref_slot=False)
class Member:
    """An immutable snapshot of one member.

    Attributes:
        name: The member's name, which is unique in the cluster.
        address: The address at which other members reach it.
        state: The member's :class:`MemberState`.
        incarnation: SWIM's incarnation number. Only the member itself raises it, when it refutes an
            accusation or announces a change.
        meta: Up to 512 bytes of metadata chosen by the member.
        versions: Six version bytes; see :class:`Versions`.
        life: An identifier of the member's process, which is constant while the process runs and
            changes with a restart. It is the start time in microseconds since 1970, by the member's
            own clock, or 0 if the member does not report it.
        features: A bit set of the optional protocol features that the process supports. It is for
            the library's own use.
    """

    name: str
    address: Address
    state: MemberState
    incarnation: int
    meta: bytes = b""
    versions: bytes = VERSIONS_DEFAULT
    life: int = attrs.field(default=0, kw_only=True, eq=False)
    features: int = attrs.field(default=0, kw_only=True, eq=False, repr=False)

    @property
    def is_active(self) -> bool:
        """Return whether the member is alive or suspect."""
        return self.state in _ACTIVE

    @property
    def tags(self) -> dict[str, str]:
        """Return the member's tags, or an empty dict if its metadata does not consist of tags."""
        return unpack_tags(self.meta)


@exported_from("trio_gossip")
@attrs.frozen(slots=True, weakref_slot=False)
class Candidate(Member):
    """A member that the ``admit`` hook of :class:`~trio_gossip.Config` is asked to accept.

    Attributes:
        authenticated_names: The names that the transport has authenticated, if the member announced
            itself over an authenticated stream. :class:`.TLSTransport` gives the names in the
            certificate, and ``name`` is one of them. The tuple is empty for claims that other
            members relay, for claims in packets, and without certificates. Members usually first
            learn of each other through a third member, so refusing candidates without names would
            keep honest members out.
    """

    authenticated_names: tuple[str, ...] = ()


def name_error(name: str) -> str | None:
    """Return a short phrase that says why ``name`` is not a valid name, or None if it is valid."""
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
