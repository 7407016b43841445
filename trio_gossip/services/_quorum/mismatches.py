"""The mistakes in the setting ``quorum`` that let both sides of a split serve, and their report."""

from __future__ import annotations

import math
from enum import Enum
from ipaddress import ip_address
from typing import TYPE_CHECKING

from trio_gossip._model.addresses import is_ip
from trio_gossip._model.seeds import parse_seed
from trio_gossip.services._quorum.wire import NO_LIST
from trio_gossip.services._state.lineage import list_keys

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from trio_gossip._model.members import Member
    from trio_gossip.services._quorum.wire import Settings


class Mismatch(Enum):
    """A kind of mistake. Its value is the label ``reason`` of the metric."""

    NO_SETTING = "no setting"
    OTHER_LIST = "another list"
    OTHER_LEASE = "another lease"
    LOOPBACK = "loopback"


_PHRASES = {
    Mismatch.NO_SETTING: "quorum is not set on {}",
    Mismatch.OTHER_LIST: "quorum lists other hosts on {}",
    Mismatch.OTHER_LEASE: "the quorum's lease has another length on {}",
    Mismatch.LOOPBACK: "quorum lists {}, which each host takes for itself",
}


def compare(own: Settings, theirs: Settings) -> Mismatch | None:
    """Return the main difference of a peer's settings, or None if they agree."""
    if theirs.list_digest == NO_LIST:
        return Mismatch.NO_SETTING
    if theirs.list_digest != own.list_digest:
        return Mismatch.OTHER_LIST
    if not math.isclose(theirs.lease_seconds, own.lease_seconds):
        return Mismatch.OTHER_LEASE
    return None


def loopback_entries(entries: Iterable[str]) -> list[str]:
    """Return the entries that stand for whichever host reads them."""
    return [entry for entry in entries if _is_loopback(parse_seed(entry).address.host)]


def has_several_hosts(members: Iterable[Member]) -> bool:
    """Return whether members run on several hosts. All loopback addresses are on this one."""
    hosts = {member.address.host for member in members}
    return sum(not _is_loopback(host) for host in hosts) > 1


def _is_loopback(host: str) -> bool:
    if is_ip(host):
        return ip_address(host).is_loopback
    return host.lower().removesuffix(".") in ("localhost", "localhost.localdomain")


def describe_mismatches(found: Mapping[Mismatch, list[str]]) -> str:
    """Return one line that names the mistakes and their remedy, or an empty string."""
    if not found:
        return ""
    phrases = [_PHRASES[kind].format(list_keys(found[kind])) for kind in Mismatch if kind in found]
    return (
        f"both sides of a split may serve: {'; '.join(phrases)};"
        " give all members, including agents, the same list of machines and the same timing"
    )
