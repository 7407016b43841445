"""Which seeds a member reports as silent or as vacant. Its own host is neither.

A member that knows no other host cannot tell whether it is the first of its cluster, or a firewall
hides the others. Its seeds are *silent*, except those that have had a member, if all other hosts
have since ended.

Once it knows another host, a seed at which it has never found a member is *vacant*. The cluster may
be split, but the seed may as well be retired, so this is not trouble.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.seeds import member_ports

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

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


def _phrase(text: str, targets: Sequence[Address]) -> str:
    hosts = list(dict.fromkeys(each.host for each in targets if each.host not in text))
    if len(hosts) > NAMED_MAX:
        hosts[NAMED_MAX:] = [f"and {len(hosts) - NAMED_MAX} more"]
    detail = ", ".join(hosts) if targets else "it does not resolve"
    return f"{text} ({detail})" if detail else text


def _phrases(targets: Iterable[tuple[str, Address | None]]) -> list[str]:
    found: dict[str, list[Address]] = {}
    for text, target in targets:
        found.setdefault(text, []).extend(filter(None, [target]))
    return [_phrase(*each) for each in found.items()]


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


class _State(Enum):
    AWAITED = auto()
    VACANT = auto()
    FOUND = auto()


@attrs.define
class _SeedHost:
    added_at: float
    is_local: bool
    state: _State = _State.AWAITED


class Silence:
    """The seeds of one member that have led to no other host."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._since: dict[tuple[str, Address | None], float | None] = {}
        """For each seed and target, since when it has been silent, or None if it is accounted for.
        The target of a name that has not resolved is None.
        """
        self._hosts: dict[str, _SeedHost] = {}

    def set_seeds(self, seeds: Mapping[str, Sequence[Address]], now: float) -> None:
        """Replace the seeds, each with its targets."""
        keys: list[tuple[str, Address | None]]
        keys = [(text, each) for text, found in seeds.items() for each in found or (None,)]
        self._since = {key: self._since.get(key, now) for key in keys}
        hosts = (each.host for _, each in keys if each)
        old = self._hosts
        peers = self._peers
        self._hosts = {h: old.get(h) or _SeedHost(now, peers.is_local(h)) for h in hosts}
        if self._hosts.keys() - old.keys():  # a pod can join before DNS lists it
            for member in peers.table.members():
                self.record_member(member.address.host)

    def record_member(self, host: str) -> None:
        """Record that a member was seen, or was joined, at a host."""
        if host in self._hosts:
            self._hosts[host].state = _State.FOUND

    def _is(self, target: Address | None, state: _State) -> bool:
        return target is not None and self._hosts[target.host].state is state

    def account_for(self, target: Address) -> None:
        """Record that a target has led to this member's own host, so that it is not silent."""
        self._since |= {key: None for key in self._since if key[1] == target}

    def lose_last_host(self, now: float, *, has_ended: bool) -> None:
        """Handle the loss of the last member on another host, which may be known to have ended."""
        for text, target in self._since:
            is_excused = has_ended and self._is(target, _State.FOUND)
            self._since[text, target] = None if is_excused else now

    def silent(self, now: float) -> list[str]:
        """Return the seeds to report, each with its silent hosts if it is a name."""
        return _phrases(
            (text, target)
            for (text, target), since in (() if self._peers.remote else self._since.items())
            if since is not None and now >= since + GRACE_SECONDS
            if not (target and self._is_here(target))
        )

    def overdue(self, now: float) -> list[tuple[str, Address]]:
        """Return the seeds and targets that become vacant unless one more attempt succeeds."""
        awaited = self._elsewhere(_State.AWAITED)
        return [(s, t) for s, t in awaited if now >= self._hosts[t.host].added_at + VACANT_SECONDS]

    def mark_vacant(self, tried: Sequence[tuple[str, Address]]) -> list[str]:
        """Mark those of these targets that still have had no member, and return their seeds."""
        vacant = [each for each in self._elsewhere(_State.AWAITED) if each in tried]
        for _, target in vacant:
            self._hosts[target.host].state = _State.VACANT
        return _phrases(vacant)

    def vacant(self) -> list[str]:
        """Return the vacant seeds, and the names that have never resolved."""
        unresolved = [key for key in self._since if key[1] is None and self._peers.remote]
        return _phrases([*self._elsewhere(_State.VACANT), *unresolved])

    def _elsewhere(self, state: _State) -> list[tuple[str, Address]]:
        """Return the targets on other hosts that are in a state, if another host is known."""
        keys = [(text, target) for text, target in self._since if target and self._peers.remote]
        # A name may list each host under both IP versions, of which the members use only one.
        is_ipv6 = {text: ":" in t.host for text, t in keys if self._is(t, _State.FOUND)}
        return [
            (text, target)
            for text, target in keys
            if self._is(target, state) and not self._is_here(target)
            if is_ipv6.get(text) in (None, ":" in target.host)
        ]

    @property
    def are_all_here(self) -> bool:
        """Return whether every seed is this member's own host."""
        return all(target and self._is_here(target) for _, target in self._since)

    def _is_here(self, target: Address) -> bool:
        """Return whether a target is on this host, and is no separate process that is missing."""
        table = self._peers.table
        port = table.local.address.port
        ports = member_ports() if port in member_ports() else [port]
        is_met = table.active > 1 or target.port in (0, *ports)
        return is_met and (self._hosts[target.host].is_local or self._peers.is_own(target.host))
