"""Which seeds a member reports as silent or as vacant. Its own host is neither.

A member that knows no other host cannot tell whether it is the first of its cluster, or a firewall
hides the others. Its seeds are *silent*, except those that have had a member, if all other hosts
have since ended. A process of its own host that a seed names by its port is excused by its end too.

Once it knows another host, a seed at which it has never found a member is *vacant*. The cluster may
be split, but the seed may as well be retired, so this is not trouble.

A load balancer whose hosts use different ports can be reported as refusing connections until the
join succeeds.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.seeds import member_ports, names_lan

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip.services._finding.peers import Peers

GRACE_SECONDS: Final = 5.0
"""Seconds for which a seed may be silent before it is reported. The hosts of a new cluster never
start at quite the same time.
"""

VACANT_SECONDS: Final = 60.0
"""Seconds after which a member that knows other hosts logs a seed that has never had a member."""

NAMED_MAX: Final = 8
"""Maximum number of a name's addresses that a report lists. It counts the others."""


def _phrase(seed: str, targets: Sequence[Address]) -> str:
    """Return a seed as the user wrote it, followed by the hosts that this does not show."""
    if not targets:
        return seed if names_lan([seed]) else f"{seed} (it does not resolve)"
    hosts = list(dict.fromkeys(target.host for target in targets if target.host not in seed))
    if len(hosts) > NAMED_MAX:
        hosts[NAMED_MAX:] = [f"and {len(hosts) - NAMED_MAX} more"]
    return f"{seed} ({', '.join(hosts)})" if hosts else seed


def _phrases(pairs: Iterable[tuple[str, Address | None]]) -> list[str]:
    targets_by_seed: dict[str, list[Address]] = {}
    for seed, target in pairs:
        targets = targets_by_seed.setdefault(seed, [])
        if target is not None:
            targets.append(target)
    return [_phrase(seed, targets) for seed, targets in targets_by_seed.items()]


def _is_ipv6(target: Address) -> bool:
    return ":" in target.host


def describe_vacancy(phrases: Sequence[str]) -> str:
    """Return a sentence on the result of :meth:`Silence.vacant`."""
    return (
        f"no member of this cluster has ever been found at {', '.join(phrases)}; if one runs there,"
        " the cluster is split: check the firewall, cluster name and label"
    )


def describe_silence(phrases: Sequence[str]) -> str:
    """Return a sentence on the result of :meth:`Silence.silent`."""
    return (
        f"no other host is known, and no member of this cluster has responded at"
        f" {', '.join(phrases)}; if one runs there, check the firewall, cluster name and label"
    )


class _HostState(Enum):
    """Whether a member has ever been found on the host of a seed."""

    AWAITED = auto()
    VACANT = auto()
    """None has, and that has been logged."""
    FOUND = auto()


@attrs.define
class _SeedHost:
    """A host that a seed resolves to. ``is_local`` says that it is this member's machine."""

    added_at: float
    is_local: bool
    state: _HostState = _HostState.AWAITED


class Silence:
    """The seeds of one member that have led to no other host."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._silent_since: dict[tuple[str, Address | None], float | None] = {}
        """For each seed and target, since when it has been silent, or None if it is accounted for.
        The target of a name that has not resolved is None.
        """
        self._hosts: dict[str, _SeedHost] = {}

    def set_seeds(self, seeds: Mapping[str, Sequence[Address]], now: float) -> None:
        """Replace the seeds, each with its targets. What is known of the remaining ones stays."""
        pairs: list[tuple[str, Address | None]] = []
        for seed, targets in seeds.items():
            if targets:
                pairs.extend((seed, target) for target in targets)
            else:
                pairs.append((seed, None))
        self._silent_since = {pair: self._silent_since.get(pair, now) for pair in pairs}

        hosts = [target.host for targets in seeds.values() for target in targets]
        known = self._hosts
        self._hosts = {
            host: known.get(host) or _SeedHost(now, self._peers.is_local(host)) for host in hosts
        }
        # A pod can join before DNS lists it. Without a new host the scan would change nothing,
        # because each membership event calls `record_member`.
        if self._hosts.keys() - known.keys():
            for member in self._peers.table.members():
                self.record_member(member.address.host)

    def record_member(self, host: str) -> None:
        """Record that a member was seen, or was joined, at a host."""
        if host in self._hosts:
            self._hosts[host].state = _HostState.FOUND

    def _has_state(self, target: Address | None, state: _HostState) -> bool:
        return target is not None and self._hosts[target.host].state is state

    # -- silent seeds -------------------------------------------------------------------

    def account_for(self, target: Address) -> None:
        """Record that a target has led to this member's own host, so that it is not silent."""
        for seed, seed_target in self._silent_since:
            if seed_target == target:
                self._silent_since[seed, target] = None

    def lose_last_host(self, now: float, *, has_ended: bool) -> None:
        """Handle the loss of the last member on another host, which may be known to have ended."""
        for seed, target in self._silent_since:
            # An end explains only the silence of a host that has had a member. One that has never
            # responded may still be behind a firewall.
            is_excused = has_ended and self._has_state(target, _HostState.FOUND)
            self._silent_since[seed, target] = None if is_excused else now

    def lose_neighbour(self, address: Address, now: float, *, has_ended: bool) -> None:
        """Handle the loss of a member on this host, which may be known to have ended."""
        for seed, target in self._silent_since:
            if target == address:
                # A seed that was excused for an earlier end is reported again if it now hangs.
                self._silent_since[seed, target] = None if has_ended else now

    def silent(self, now: float, *, excused: Collection[str] = ()) -> list[str]:
        """Return the seeds to report, each with its silent hosts if it is a name."""
        if self._peers.remote:
            return []
        pairs: list[tuple[str, Address | None]] = []
        for (seed, target), since in self._silent_since.items():
            if seed in excused or since is None or now < since + GRACE_SECONDS:
                continue
            if target is None or not self._is_here(target):
                pairs.append((seed, target))
        return _phrases(pairs)

    # -- vacant seeds -------------------------------------------------------------------

    def overdue(self, now: float) -> list[tuple[str, Address]]:
        """Return the seeds and targets that become vacant unless one more attempt succeeds."""
        return [
            (seed, target)
            for seed, target in self._elsewhere(_HostState.AWAITED)
            if now >= self._hosts[target.host].added_at + VACANT_SECONDS
        ]

    def mark_vacant(self, tried: Sequence[tuple[str, Address]]) -> list[str]:
        """Mark those of these targets that still have had no member, and return their seeds."""
        vacant = [pair for pair in self._elsewhere(_HostState.AWAITED) if pair in tried]
        for _seed, target in vacant:
            self._hosts[target.host].state = _HostState.VACANT
        return _phrases(vacant)

    def vacant(self) -> list[str]:
        """Return the vacant seeds, and the names that have never resolved."""
        if not self._peers.remote:  # then they are reported as silent
            return []
        # Most members leave the broadcasts to their peers, and so have no targets for that seed.
        unresolved = [
            (seed, None)
            for seed, target in self._silent_since
            if target is None and not names_lan([seed])
        ]
        return _phrases([*self._elsewhere(_HostState.VACANT), *unresolved])

    def _elsewhere(self, state: _HostState) -> list[tuple[str, Address]]:
        """Return the targets on other hosts that are in a state, if another host is known."""
        if not self._peers.remote:
            return []
        # A broadcast expects a member on no host. Its targets have responded once, and may be gone.
        resolved = [
            (seed, target)
            for seed, target in self._silent_since
            if target is not None and not names_lan([seed])
        ]
        # A name may list each host under both IP versions, of which the members use only one. Once
        # a member has been found through a seed, the targets of the other version do not count.
        uses_ipv6 = {
            seed: _is_ipv6(target)
            for seed, target in resolved
            if self._has_state(target, _HostState.FOUND)
        }
        pairs: list[tuple[str, Address]] = []
        for seed, target in resolved:
            if not self._has_state(target, state) or self._is_here(target):
                continue
            if seed not in uses_ipv6 or uses_ipv6[seed] == _is_ipv6(target):
                pairs.append((seed, target))
        return pairs

    # -- the own host -------------------------------------------------------------------

    @property
    def are_all_here(self) -> bool:
        """Return whether every seed is this member's own host."""
        return all(target is not None and self._is_here(target) for _, target in self._silent_since)

    @property
    def is_any_here(self) -> bool:
        """Return whether a seed is on this member's own host, whatever its port."""
        return any(host.is_local or self._peers.is_own(name) for name, host in self._hosts.items())

    @property
    def are_all_unresolved(self) -> bool:
        """Return whether there are seeds, and none has an address."""
        return bool(self._silent_since) and not self._hosts

    def _is_here(self, target: Address) -> bool:
        """Return whether a target is on this host, and is no separate process that is missing."""
        is_alone = self._peers.table.active <= 1
        if is_alone and not self._may_mean_this_member(target.port):
            return False
        # A member that is bound to one address does not listen on the others of its machine.
        return self._hosts[target.host].is_local or self._peers.is_own(target.host)

    def _may_mean_this_member(self, port: int) -> bool:
        """Return whether a seed on this host with this port, or 0 for any, may be this member."""
        own_port = self._peers.table.local.address.port
        if port in (0, own_port):
            return True
        # After a reload, the member that a seed names by the first port has one of the later ones.
        ports = member_ports()
        return own_port in ports and port in ports
