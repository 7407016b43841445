"""The entries of the setting ``quorum``: the forms in which they are given, and their validation.

Nothing is looked up here. A name that does not resolve yet is normal while a platform starts, so it
counts as a silent host instead of failing the start.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, cast

from trio_gossip._model.addresses import is_ip, split_seeds
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.seeds import parse_seed

WHAT_TO_LIST: Final = "list the name or address of each machine, such as web-1,web-2,web-3"

_SWITCHES: Final = (
    "true",
    "false",
    "yes",
    "no",
    "on",
    "off",
    "none",
    "null",
    "enabled",
    "disabled",
)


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


def whole_list_errors(entries: object) -> list[str]:
    """Return :func:`quorum_errors`, or why the only entry of a complete list is no host.

    Beside other entries, a switch or a subnet is only a silent host, and the member can serve.
    """
    if faults := quorum_errors(entries):
        return faults
    match cast("Sequence[str]", entries):
        case [entry] if entry.lower() in _SWITCHES:
            return [f"{entry!r} is not a host; {WHAT_TO_LIST}, or leave it empty for no quorum"]
        case [entry] if _is_subnet(entry):
            return [_describe_subnet(entry)]
        case _:
            return []


def _is_subnet(entry: str) -> bool:
    address, slash, _ = entry.partition("/")
    return bool(slash) and is_ip(address)


def _describe_subnet(entry: str) -> str:
    return f"{entry!r} is a subnet; {WHAT_TO_LIST}"


def _entry_error(entry: str) -> str | None:
    """Return why an entry cannot stand for one machine, or None if it can."""
    if not entry:
        return "an entry is empty"
    # For a number or an IPv6 subnet, the parser of seeds would advise a port.
    if entry.isdecimal():
        return f"{entry!r} has a number for a host; {WHAT_TO_LIST}"
    try:
        seed = parse_seed(entry)
    except LocalProtocolError as error:
        return _describe_subnet(entry) if _is_subnet(entry) else str(error)
    if seed.is_lan:
        return f"{entry!r} is only a seed; {WHAT_TO_LIST}"
    if seed.is_service:
        return f"{entry!r} names SRV records; list the name or address of each machine instead"
    if seed.has_port:
        return f"{entry!r} has a port; leave it out, because any member on a host responds for it"
    return None
