"""Whether a member's copy of the shared and expiring keys may pass for the cluster's.

A member starts with an empty copy, which says "not set" of every key. Reads are therefore refused
until the member has had the cluster's keys once, or has found that it is alone. The state is the
:class:`ArrivalStage`, and an input without a row leaves it as it is::

    state      input                                          reads                next state
    ---------  ---------------------------------------------  -------------------  ----------
    UNGUARDED  expect()                                       refused from now on  STARTING
    STARTING   begin_search()                                 refused              SEARCHING
    SEARCHING  observe(), and the first join has concluded    refused              FETCHING
    SEARCHING  record_elder()                                 refused              FETCHING
    SEARCHING  record_leaver(), with an address or keys       refused              FETCHING
    SEARCHING  record_leaver(), with neither                  refused              RELIEVING
    RELIEVING  as in SEARCHING
    FETCHING   observe(), and nothing keeps the keys from it  allowed for good     ARRIVED

``record_saved_keys()`` allows reads in any stage. With the copy from its store, a member is like a
running one that is cut off, and like that one it does without a quorum or its cluster's consent.

An older peer that leaves needs the program now, to hand its replicas over. But while no seed has
an address, that peer may never have had the keys either, so it ends only the start's wait.

A member that leaves stays in its stage, because it ends its waits without the keys. One whose
program does the joining, as with ``open_cluster``, stays ``UNGUARDED``.

This module only keeps the state. ``_runtime/key_gate.py`` supplies the inputs.
"""

from __future__ import annotations

from enum import Enum, auto

import attrs


class ArrivalStage(Enum):
    """How far a member has come in getting its cluster's keys for the first time."""

    UNGUARDED = auto()
    STARTING = auto()
    """The first join has not begun, so the lack of obstacles proves nothing."""
    SEARCHING = auto()
    RELIEVING = auto()
    """The search goes on, but the start does not wait for it."""
    FETCHING = auto()
    ARRIVED = auto()


@attrs.frozen(kw_only=True)
class Obstacles:
    """What stands between a member and its cluster's keys at one moment.

    Attributes:
        is_joining: The first join is under way.
        is_fetching: Keys are on their way from a peer or from a store.
        is_shut_out: The cluster refuses the member, or the member lacks its quorum.
        is_leaving: The member drains, has left or has stopped.
    """

    is_joining: bool = False
    is_fetching: bool = False
    is_shut_out: bool = False
    is_leaving: bool = False


class Arrival:
    """The state of one member's keys. Others read its attributes, and never assign them.

    Attributes:
        is_readable: Whether reads are allowed. It is no property, because each read checks it.
    """

    def __init__(self) -> None:
        self.stage = ArrivalStage.UNGUARDED
        self.is_readable = True

    @property
    def is_awaited(self) -> bool:
        """Return whether a start has reason to wait, which it has even with saved keys."""
        return self.stage in (ArrivalStage.STARTING, ArrivalStage.SEARCHING, ArrivalStage.FETCHING)

    @property
    def is_searching(self) -> bool:
        """Return whether the member has yet to find its cluster, or that there is none."""
        return self.stage in (ArrivalStage.SEARCHING, ArrivalStage.RELIEVING)

    def expect(self) -> None:
        """Refuse reads, because the member is going to look for its cluster."""
        if self.stage is ArrivalStage.UNGUARDED:
            self.stage = ArrivalStage.STARTING
            self.is_readable = False

    def record_saved_keys(self) -> None:
        """Record that the member has loaded a copy of the cluster's keys from its store."""
        self.is_readable = True

    def begin_search(self) -> None:
        """Record that the first join has begun, or that there is nowhere to look."""
        if self.stage is ArrivalStage.STARTING:
            self.stage = ArrivalStage.SEARCHING

    def record_elder(self) -> None:
        """Record that an older peer is established, so that the other seeds can add nothing."""
        if self.is_searching:
            self.stage = ArrivalStage.FETCHING

    def record_leaver(self, *, are_seeds_unresolved: bool) -> None:
        """Record that an older peer is leaving."""
        if self.is_readable or not are_seeds_unresolved:
            self.record_elder()
        elif self.is_searching:
            self.stage = ArrivalStage.RELIEVING

    def observe(self, obstacles: Obstacles) -> None:
        """Advance as far as the present obstacles allow."""
        if obstacles.is_leaving:
            return
        if self.is_searching and not obstacles.is_joining:
            self.stage = ArrivalStage.FETCHING
        if self.stage is not ArrivalStage.FETCHING or obstacles.is_fetching:
            return
        if obstacles.is_shut_out and not self.is_readable:
            return  # the keys are with the members that it cannot reach
        self.is_readable = True
        self.stage = ArrivalStage.ARRIVED
