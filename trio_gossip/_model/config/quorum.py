"""The entries of the setting ``quorum``: the forms in which they are given, and their validation.

Nothing is looked up here. A name that does not resolve yet is normal while a platform starts, so it
counts as a silent host instead of failing the start.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from trio_gossip._model.addresses import split_seeds
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.seeds import parse_seed


def split_hosts(hosts: str | Sequence[str]) -> tuple[str, ...]:
    """Return one entry for each host. As in ``join``, a string may hold several, or be blank.

    A value of the wrong type stays as it is, so that validation can name it.
    """
    if isinstance(hosts, str):
        return tuple(split_seeds(hosts)) if hosts.strip() else ()
    if not _is_list_of_strings(hosts):
        return cast("tuple[str, ...]", hosts)
    return tuple(entry for text in hosts for entry in split_seeds(text))


def _is_list_of_strings(value: object) -> bool:
    if not isinstance(value, list | tuple):
        return False
    return all(isinstance(item, str) for item in cast("Sequence[object]", value))


def quorum_errors(entries: object) -> list[str]:
    """Return every reason why a result of :func:`split_hosts` is invalid, each as one clause."""
    if not _is_list_of_strings(entries):
        return [f"{entries!r} must be a list of host names or IP addresses, as strings"]
    faults: list[str] = []
    seen: set[str] = set()
    for entry in cast("Sequence[str]", entries):
        if fault := _entry_error(entry):
            faults.append(fault)
        elif entry.lower() in seen:
            faults.append(f"{entry!r} is listed twice, but each host has one vote")
        seen.add(entry.lower())
    return faults


def _entry_error(entry: str) -> str | None:
    """Return why an entry cannot stand for one machine, or None if it can."""
    if not entry:
        return "an entry is empty"
    try:
        seed = parse_seed(entry)
    except LocalProtocolError as error:
        return str(error)
    if seed.is_service:
        return f"{entry!r} names SRV records; list the name or address of each machine instead"
    if seed.has_port:
        return f"{entry!r} has a port; leave it out, because any member on a host responds for it"
    return None
