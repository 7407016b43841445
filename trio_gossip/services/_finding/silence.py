"""Which seeds a member reports as silent, because it knows no other host.

It cannot tell whether it is the first of its cluster, or a firewall hides the others. A seed is not
reported if it is this host, or if it has had a member, and all other hosts have since ended.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.seeds import member_ports

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip.services._finding.peers import Peers

GRACE_SECONDS: Final = 5.0
"""Seconds for which a seed may be silent before it is reported. The hosts of a new cluster never
start at quite the same time.
"""

NAMED_MAX: Final = 8
"""Maximum number of a name's addresses that a report lists. It counts the others."""


def _phrase(text: str, targets: Sequence[Address]) -> str:
    hosts = list(dict.fromkeys(each.host for each in targets if each.host not in text))
    if len(hosts) > NAMED_MAX:
        hosts[NAMED_MAX:] = [f"and {len(hosts) - NAMED_MAX} more"]
    detail = ", ".join(hosts) if targets else "it does not resolve"
    return f"{text} ({detail})" if detail else text


def describe_silence(phrases: Sequence[str]) -> str:
    """Return a sentence on the result of :meth:`Silence.silent`."""
    return (
        f"no other host is known, and no member of this cluster has responded at"
        f" {', '.join(phrases)}; if one runs there, check the firewall, cluster name and label"
    )


class Silence:
    """The seeds of one member that have led to no other host."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._since: dict[tuple[str, Address | None], float | None] = {}
        """For each seed and target, since when it has been silent, or None if it is accounted for.
        The target of a name that has not resolved is None.
        """
        self._has_had_member: dict[str, bool] = {}

    def set_seeds(self, seeds: Mapping[str, Sequence[Address]], now: float) -> None:
        """Replace the seeds, each with its targets."""
        keys: list[tuple[str, Address | None]]
        keys = [(text, each) for text, found in seeds.items() for each in found or (None,)]
        self._since = {key: self._since.get(key, now) for key in keys}
        hosts = (each.host for _, each in keys if each)
        self._has_had_member = {host: self._has_had_member.get(host, False) for host in hosts}

    def record_member(self, host: str) -> None:
        """Record that a member was seen, or was joined, at a host."""
        if host in self._has_had_member:
            self._has_had_member[host] = True

    def account_for(self, target: Address) -> None:
        """Record that a target has led to this member's own host, so that it is not silent."""
        self._since |= {key: None for key in self._since if key[1] == target}

    def lose_last_host(self, now: float, *, has_ended: bool) -> None:
        """Handle the loss of the last member on another host, which may be known to have ended."""
        for text, target in self._since:
            is_excused = has_ended and target is not None and self._has_had_member[target.host]
            self._since[text, target] = None if is_excused else now

    def silent(self, now: float) -> list[str]:
        """Return the seeds to report, each with its silent hosts if it is a name."""
        found: dict[str, list[Address]] = {}
        for (text, target), since in () if self._peers.remote else self._since.items():
            is_due = since is not None and now >= since + GRACE_SECONDS
            if is_due and not (target and self._is_here(target)):
                found.setdefault(text, []).extend(filter(None, [target]))
        return [_phrase(text, targets) for text, targets in found.items()]

    def _is_here(self, target: Address) -> bool:
        """Return whether a target is on this host, and is no separate process that is missing."""
        table = self._peers.table
        port = table.local.address.port
        ports = member_ports() if port in member_ports() else [port]
        is_met = table.active > 1 or target.port in (0, *ports)
        return is_met and self._peers.is_own(target.host)
