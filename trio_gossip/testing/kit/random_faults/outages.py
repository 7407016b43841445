"""The members that random faults have hit: whom the next fault may hit, and their recovery."""

from __future__ import annotations

from itertools import permutations
from typing import TYPE_CHECKING, Final

import attrs
import trio

from trio_gossip.testing.kit.programs import Phase
from trio_gossip.testing.kit.random_faults.kinds import OF_HOSTS, STOPS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from trio_gossip.testing.kit.fault_access import FaultAccess
    from trio_gossip.testing.kit.random_faults.kinds import FaultKind

_STARTING: Final = (Phase.LOADING, Phase.OPENING, Phase.STARTING)


@attrs.define(eq=False)
class Outage:
    """One fault, from its start until the members have recovered from it.

    Attributes:
        until: The time at which the fault is planned to end.
        ended: Set when it has ended, and the processes that it has stopped start again.
    """

    kind: FaultKind
    victims: list[str]
    until: float
    ended: trio.Event = attrs.Factory(trio.Event)


class Outages:
    """The outages of one block.

    Args:
        members: The members to hit, or None for all programs.
        at_once: How many members may be victims at a time.
        whole_hosts: Whether the members of one host count as one victim.

    Attributes:
        open: The outages from which the members have not recovered yet.
    """

    def __init__(
        self, network: FaultAccess, members: list[str] | None, at_once: int, *, whole_hosts: bool
    ) -> None:
        self._network = network
        self._members = members
        self._at_once = at_once
        self._whole_hosts = whole_hosts
        self.open: list[Outage] = []
        self._met: set[tuple[str, str]] = set()
        """The pairs of members that have known each other. Only those are expected to agree,
        because one network can have several clusters.
        """

    @property
    def members(self) -> list[str]:
        """Return the members that the block hits."""
        if self._members is not None:
            return self._members
        return self._network.programs()

    def add(self, outage: Outage) -> None:
        """Count the victims of a fault, until the caller removes it from :attr:`open`."""
        self.open.append(outage)
        for name in self._network.members():
            for other in self._network.met_by(name):  # a restart makes it forget them
                self._met.update([(name, other), (other, name)])

    # -- whom a fault may hit -----------------------------------------------------------

    def unit_of(self, name: str) -> str:
        """Return what is hit together with a member, and counts as one: itself, or its host."""
        return self._network.host_of(name) if self._whole_hosts else name

    def may_hit(self, name: str, kind: FaultKind, together_with: Collection[str] = ()) -> bool:
        """Return whether a fault suits a member now, and stays within the block's limits."""
        victims = {victim for outage in self.open for victim in outage.victims}
        if len(set(map(self.unit_of, (name, *together_with, *victims)))) > self._at_once:
            return False
        phase = self._network.phase(name)
        if phase is not Phase.SERVING and name not in victims:
            return False  # the test itself has stopped or paused it, or waits for its start
        if kind not in STOPS and any(outage.kind == kind for outage in self._open_on(name)):
            return False  # the two could add up to more than the limit of their kind
        if kind in OF_HOSTS:
            return True
        if any(outage.kind in STOPS for outage in self._in_force_on(name)):
            return False  # also if a replay leaves that stop out, so that this fault keeps its aim
        if kind == "crash":
            return phase in (*_STARTING, Phase.SERVING, Phase.FROZEN)
        # A frozen process cannot handle SIGTERM, and half of a member cannot be paused.
        return phase in (Phase.LOADING, Phase.STARTING, Phase.SERVING)

    def _open_on(self, name: str) -> Iterator[Outage]:
        host = self._network.host_of(name)
        for outage in self.open:
            hosts = map(self._network.host_of, outage.victims) if outage.kind in OF_HOSTS else ()
            if name in outage.victims or host in hosts:
                yield outage

    def _in_force_on(self, name: str) -> list[Outage]:
        return [outage for outage in self._open_on(name) if not outage.ended.is_set()]

    # -- recovery -----------------------------------------------------------------------

    def what_lacks(self, outage: Outage, *, is_last_wait: bool) -> str | None:
        """Return what keeps the members from having recovered from a fault, or None.

        A fault harms more than its victims: their neighbours on a host, and those whom they accuse.
        So this looks at all members that no other fault affects.

        Args:
            outage: The fault, which has ended.
            is_last_wait: Whether the block is ending. Until then, a victim that the test has cut
                off counts as hit for as long as it is not ready.
        """
        network = self._network
        for name in outage.victims:
            if self._in_force_on(name):
                return f"{name} has another fault"
            if network.phase(name) in _STARTING and not (is_last_wait and self._is_cut(name)):
                return f"{name} has not completed its start"

        calm = [
            name
            for name in network.members()
            if network.phase(name) is Phase.SERVING and not self._in_force_on(name)
        ]
        for name in calm:
            if name in outage.victims and not is_last_wait:
                is_expected_ready = True
            else:
                is_expected_ready = name in self.members and not self._is_cut(name)
            if is_expected_ready and (cause := network.why_unready(name)):
                return f"{name} is not ready: {cause}"
        for one, other in permutations(calm, 2):
            is_expected = (one, other) in self._met and not self._is_cut(one, other)
            if is_expected and (mismatch := network.mismatch(one, other)):
                return mismatch
        return None

    def _is_cut(self, name: str, other: str | None = None) -> bool:
        """Return whether a member's link to another one, or to any, is cut in either direction."""
        network = self._network
        host = network.host_of(name)
        peers = network.hosts() if other is None else [network.host_of(other)]
        return any(network.is_cut(host, peer) or network.is_cut(peer, host) for peer in peers)
