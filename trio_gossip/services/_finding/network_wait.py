"""The wait of the jobs of a member that has started before its host's network.

A member is *offline* if it can ask none of its seeds: it has no route, no link or no answer from
DNS. It has then not found out that it is alone, and after a power cut every host of its cluster may
be in that state. Only the host's own evidence counts. A seed that is merely silent may be retired,
and regular restarts would then stop the jobs for good.

The state is the :class:`NetworkStage`, and an input without a row leaves it as it is::

    state            input                             output                    next state
    ---------------  --------------------------------  ------------------------  ----------
    ASKED, BACK      the member is offline             starts no job             OFFLINE
    ASKED            another host, or the patience     stops looking             OVER
                     since the start has passed
    OFFLINE          a seed can be asked               still starts no job       BACK
    OFFLINE, BACK    another host is known             still starts no job       MET
    BACK             the patience has passed           starts the jobs           OVER
    MET              a new cluster's wait has passed   starts the jobs           OVER
    any              the limit is reached              starts the jobs           OVER

``_runtime/finding/network_wait.py`` supplies the inputs.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection

    from trio_gossip._model.locator import Locator

_ANYWHERE: Final = ("192.0.2.1", "2001:db8::1")
"""Addresses that are reserved for documentation, to which only a default route leads."""


class NetworkStage(Enum):
    """What a starting member knows of its network."""

    ASKED = auto()
    """It could ask a seed, so only the wait of any start applies. A booting switch may yet drop
    the link.
    """
    OFFLINE = auto()
    BACK = auto()
    """It can ask, and gives the others the time of any start: their ports may come up later."""
    MET = auto()
    """It knows another host. If their cluster is new, further hosts may be meeting elsewhere."""
    OVER = auto()


class Leads(NamedTuple):
    """The seeds that may lead to other hosts.

    Attributes:
        hosts: Their addresses, without those of this host.
        has_broadcast: Whether one is ``lan+broadcast``, and its last query could be sent.
        has_unknown_name: Whether a name was said not to exist.
        has_failed_lookup: Whether DNS has given no answer, or a broadcast could not be sent.
    """

    hosts: Collection[str] = ()
    has_broadcast: bool = False
    has_unknown_name: bool = False
    has_failed_lookup: bool = False

    def is_offline(self, locator: Locator | None) -> bool:
        """Return whether there is a lead, and none can be followed."""
        if not any(self):  # a member without seeds elsewhere is meant to be alone
            return False
        if locator is None:  # such a transport tells of no routes
            return not (self.hosts or self.has_unknown_name)
        if self.hosts and locator.has_route(self.hosts):
            return False
        if (self.has_broadcast or self.has_unknown_name) and locator.has_lan():
            return False
        # Some resolvers, such as that of mDNS, deny every name while the host has no network.
        return not (self.has_unknown_name and locator.has_route(_ANYWHERE))


class NetworkWait:
    """The state of one member's wait. Others read its attributes, and never assign them.

    Args:
        began: The time at which the first join began.
        patience: The seconds for which a member that can ask waits for another host.
        sweep: The seconds for which a broadcast takes responses, or 0 without that seed. Members
            that are starting meet only at its end, so it adds to the patience after an outage.
        gathering: The seconds for which a new cluster waits for more members.
        until: The time at which the wait ends at the latest.
    """

    def __init__(
        self, began: float, *, patience: float, sweep: float, gathering: float, until: float
    ) -> None:
        self.stage = NetworkStage.ASKED
        self.until = until
        self._patience = patience
        self._sweep = sweep
        self._gathering = gathering
        self._stage_ends_at = began + patience

    @property
    def holds_jobs(self) -> bool:
        """Return whether this member must start no job."""
        return self.stage not in (NetworkStage.ASKED, NetworkStage.OVER)

    def observe(self, now: float, *, is_offline: bool, knows_other_host: bool) -> None:
        """Take in the present state of the network. Call this regularly, until the wait is over."""
        if self.stage is NetworkStage.OVER:
            return
        if self.stage is NetworkStage.MET:
            pass  # a network that fails from now on is a partition, in which the hosts are counted
        elif knows_other_host and self.stage is NetworkStage.ASKED:
            self._enter(NetworkStage.OVER, now)
        elif knows_other_host:
            self._enter(NetworkStage.MET, now + self._gathering)
        elif is_offline:
            self._enter(NetworkStage.OFFLINE, self.until)
        elif self.stage is NetworkStage.OFFLINE:
            self._enter(NetworkStage.BACK, now + self._sweep + self._patience)
        if now >= min(self._stage_ends_at, self.until):
            self.stage = NetworkStage.OVER

    def _enter(self, stage: NetworkStage, ends_at: float) -> None:
        self.stage = stage
        self._stage_ends_at = ends_at
