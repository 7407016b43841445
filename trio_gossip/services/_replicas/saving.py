"""When a member saves a replica in its host's store, and which saved snapshots that replaces.

The workers of a host share the file. A save replaces only snapshots that its member has merged, so
the file never loses a write, whoever else uses it. Usually it has one snapshot.

A program that stops may clear its state at any moment, as in a ``finally`` block, or when it gives
up waiting for ``leave``. So a member that drains or has left *adds* its snapshots to the file, and
replaces only the oldest. The next member that merges them folds them into one.

Each worker looks at the file once in a *pause*. If a peer has saved since its last look, it rests:
that peer has its published writes too. So a busy host writes about once in a pause, however many
workers it has, and nobody has to be elected.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

PAUSE_SECONDS: Final = 1.0
"""Seconds between two saves of a small replica that keeps changing."""

PAUSE_BYTES: Final = 1_000_000
"""Bytes of a replica's snapshot for which the pause between two saves grows by one second."""

RESTS_MAX: Final = 59
"""Maximum number of pauses in a row in which a member leaves the saving of a replica to its peers.
It then saves all the same, because they may lack a change that it has not published.
"""

KEPT_AT_STOP: Final = 16
"""Number of the newest snapshots that a member which drains or has left does not replace. It is
more than a drain saves with the default ``drain_timeout``.
"""

_RETRY_LOOKS: Final = 60
"""Number of looks after which the snapshots that ``merge`` has rejected are tried again."""


@attrs.frozen
class Listing:
    """What a file has of one replica.

    Attributes:
        identity: The random bytes that the file got at its creation, or None without a file.
        savers: For each snapshot's digest, the name of the member that has saved it, oldest first.
        last_id: The id of the newest snapshot. Each save gets a higher one.
        size: The bytes of the largest snapshot.
    """

    identity: bytes | None = None
    savers: Mapping[bytes, str] = attrs.field(factory=dict[bytes, str])
    last_id: int = 0
    size: int = 0

    def continues(self, earlier: Listing) -> bool:
        """Return whether only saves have changed the file, and not a removal or a restore."""
        if self.identity != earlier.identity:
            return False
        return self.last_id > earlier.last_id or self == earlier


@attrs.frozen
class Save:
    """A snapshot of the program's state, its digest, and the saved snapshots that it includes."""

    snapshot: bytes = attrs.field(repr=False)
    digest: bytes
    replaced: frozenset[bytes]


class Saving:
    """One member's decisions about saving one replica. Snapshots are known by their digests.

    Args:
        is_peer: Returns whether a name is that of another active member.

    Attributes:
        listing: The file as this member has last seen it.
    """

    def __init__(self, is_peer: Callable[[str], bool]) -> None:
        self.listing = Listing()
        self._is_peer = is_peer
        self._merged = set[bytes]()
        self._rejected = set[bytes]()
        self._saved: bytes | None = None
        """This member's last snapshot in the file. Whoever has replaced it has merged it."""
        self._own_size = 0
        self._looks = 0
        self._rests = 0

    @property
    def pause(self) -> float:
        """Return the seconds until the next look at the file."""
        # The file's size counts too, because a member that rests makes no snapshot.
        return PAUSE_SECONDS + max(self._own_size, self.listing.size) / PAUSE_BYTES

    # -- looking ------------------------------------------------------------------------

    def look(self, listing: Listing) -> bool:
        """Take note of the file after a pause, and return whether to merge and save now."""
        self._looks += 1
        if self._looks % _RETRY_LOOKS == 0:
            self._rejected.clear()
        may_rest = self.yields_to(listing)
        self.on_listing(listing)
        if may_rest:
            self._rests += 1
        return not may_rest

    def yields_to(self, listing: Listing) -> bool:
        """Return whether peers have just saved, so that this member need not."""
        if self._rests >= RESTS_MAX:
            return False
        # A name alone proves nothing: the file may be a backup, or that peer may not save any more.
        if not listing.continues(self.listing):
            return False
        new = listing.savers.keys() - self.listing.savers.keys()
        return bool(new) and all(self._is_peer(listing.savers[digest]) for digest in new)

    def on_listing(self, listing: Listing) -> None:
        """Record what the file has now."""
        if not listing.continues(self.listing):
            self._saved = None
        self.listing = listing
        self._merged &= listing.savers.keys()
        self._rejected &= listing.savers.keys()

    # -- merging ------------------------------------------------------------------------

    @property
    def merged(self) -> frozenset[bytes]:
        """Return the saved snapshots that any snapshot made from now on may replace."""
        return frozenset(self._merged)

    @property
    def newest(self) -> frozenset[bytes]:
        """Return the saved snapshots that a member which drains or has left must not replace."""
        return frozenset(list(self.listing.savers)[-KEPT_AT_STOP:])

    @property
    def tried(self) -> frozenset[bytes]:
        """Return the saved snapshots that need not be read."""
        return frozenset(self._merged | self._rejected)

    @property
    def has_untried(self) -> bool:
        return not self.tried.issuperset(self.listing.savers)

    @property
    def has_merged_all(self) -> bool:
        """Return whether the program's state includes everything in the file."""
        return self._merged.issuperset(self.listing.savers)

    def on_merged(self, digest: bytes) -> None:
        """Record that the program's state includes a saved snapshot."""
        self._merged.add(digest)

    def on_rejected(self, digest: bytes) -> None:
        """Record that ``merge`` has raised for a saved snapshot, which therefore stays."""
        self._rejected.add(digest)

    # -- saving -------------------------------------------------------------------------

    def needs_write(self, save: Save) -> bool:
        """Return whether this member's snapshot would add to the file, or fold several into one."""
        if len(self.listing.savers.keys() & save.replaced) > 1:
            return True
        # Without the second test, workers whose equal states have unequal bytes would replace each
        # other's snapshots for ever.
        return save.digest not in self.listing.savers and save.digest != self._saved

    def on_saved(self, save: Save, listing: Listing) -> None:
        """Record that a file includes this member's snapshot, whether or not that took a write."""
        self._merged.add(save.digest)
        self.on_listing(listing)
        self._saved = save.digest
        self._own_size = len(save.snapshot)
        self._rests = 0
