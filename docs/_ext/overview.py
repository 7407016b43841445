"""Generator of ``api.rst``, a summary of the API that is readable without building the manual."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import get_args

from signatures import async_prefix, short_arguments

import trio_gossip as api
from trio_gossip import open_member, start_member

INTERNAL = ("publish", "end", "has_room", "find_retired", "replace", "save_again")
"""Methods that only the library calls, which the summary omits."""

PAGE = Path(__file__).resolve().parent.parent / "api.rst"

VARIANTS = ("_json", "_text")
"""Suffixes of the methods that are named in the entry of their method for bytes."""

PARTS = {
    "Running a member": (
        (open_member, start_member, api.open_cluster),
        "config is_ready wait_ready join leave",
    ),
    "Shared state": (
        (api.SharedValue, api.ClusterShared, api.ClusterState, api.StateChanges),
        "shared state backup",
    ),
    "Keys that expire": ((api.ExpiringMap,), "expiring"),
    "Pub/sub": (
        (api.Topic, api.TypedMessage, api.Messages, api.TopicMessage, api.Gap),
        "publish subscribe flush_topics",
    ),
    "Presence": ((api.ClusterPresence, api.Present), "presence"),
    "Jobs": (
        (api.JobHandle, api.current_job, api.JobRun, api.JobStatus),
        (
            "add_cron add_every add_singleton run_once jobs trigger_job forget_job"
            " run_cron run_every run_while_owner"
        ),
    ),
    "Calls (RPC)": (
        (api.Call, api.StreamCall, api.current_caller),
        "answers ask ask_any ask_owner ask_all stream stream_any stream_owner",
    ),
    "Members and events": (
        (api.Member, api.Subscription, *get_args(api.Event)),
        "local members version member wait_member owners update_tags update_meta events",
    ),
    "Messages": ((), "broadcast send send_reliable"),
    "Encryption": ((api.Keyring, api.ClusterKeys), "keys reload_certificates"),
    "Diagnostics": (
        (),
        "trouble explain gone forget is_isolated reached health_score ping round_trip statistics",
    ),
}
"""For each feature, its classes and functions, and the names of its methods of ``Cluster``."""


def overview() -> str:
    """Return the text of the page."""
    lines = [
        "The API at a glance",
        "===================",
        "",
        ".. currentmodule:: trio_gossip",
        "",
        "Await the functions that are marked ``async``. Arguments after ``*`` are keyword-only.",
        "The ``_json`` and ``_text`` variants encode and decode for you.",
        "Each name links to its types and exceptions in :doc:`cluster`.",
    ]
    methods = dict(_members(api.Cluster))
    for title, (things, names) in PARTS.items():
        lines += ["", "", title, "-" * len(title), ""]
        own = [
            line for name in names.split() for line in _method(api.Cluster, name, methods.pop(name))
        ]
        others: list[str] = []
        for thing in things:
            others += _entry(thing.__name__, thing)
            if inspect.isclass(thing):
                for name, member in _members(thing):
                    others += _method(thing, name, member)
        lines += [*others, *own] if open_member in things else [*own, *others]
    if methods:
        raise ValueError(f"PARTS lacks these methods of Cluster: {', '.join(methods)}")
    lines += ["", "", ".. _exception-tree:", "", "Exceptions", "----------", ""]
    lines += [*_tree(api.GossipError, 0), *_tree(api.KeyringError, 0)]
    return "\n".join(lines).rstrip() + "\n"


def _tree(error: type[Exception], depth: int) -> Iterator[str]:
    """Yield a nested list of an exception and its public subclasses."""
    others = [each.__name__ for each in error.__bases__[error is not api.KeyringError :]]
    also = f" (also ``{others[0]}``)" if others else ""
    text = f":exc:`{_target(error.__name__)}`{also}: {_sentence(error)}"
    yield from textwrap.wrap(
        text, 96, initial_indent="  " * depth + "* ", subsequent_indent="  " * (depth + 1)
    )
    yield ""
    public = (getattr(api, name) for name in sorted(api.__all__))
    for each in public:
        if inspect.isclass(each) and each.__bases__[0] is error:
            yield from _tree(each, depth + 1)


def _target(name: str) -> str:
    """Return the target of a link. The keyring's classes are documented in their own package."""
    return f"~trio_gossip_transports.{name}" if name in ("Keyring", "KeyringError") else name


def _members(owner: type) -> Iterator[tuple[str, object]]:
    for name, member in inspect.getmembers_static(owner):
        if name.endswith(VARIANTS) or (name in ("count", "index") and issubclass(owner, tuple)):
            continue
        is_call = callable(member) or isinstance(member, property | cached_property | classmethod)
        if is_call and name[0] != "_" and (owner is api.Cluster or name not in INTERNAL):
            yield name, member


def _sentence(thing: object) -> str:
    """Return the first sentence of a docstring."""
    text = inspect.getdoc(thing) or ""
    sentence = re.split(r"(?<=\.)\s", " ".join(text.split("\n\n")[0].split()), maxsplit=1)[0]
    sentence = re.sub(r"; see :\w+:`[^`]+`\.$", ".", sentence)
    return re.sub(r":\w+:`~?(?:\w+\.)*(\w+)(?: <.*?>)?`", r"``\1``", sentence)


def _method(owner: type, name: str, member: object) -> list[str]:
    """Return the lines for a method, which also name its variants."""
    variants = [f"``{name}{each}``" for each in VARIANTS if hasattr(owner, name + each)]
    also = f" Also {', '.join(variants)}." if variants else ""
    return _entry(f"{owner.__name__}.{name}", member, also)


def _entry(name: str, thing: object, also: str = "") -> list[str]:
    """Return the lines for one object: its signature and the first sentence of its docstring."""
    thing = thing.__get__(None, object) if isinstance(thing, classmethod) else thing
    is_function = callable(thing) and not inspect.isclass(thing)
    shown = f":obj:`{_target(name)}`"
    if is_function:
        prefix = async_prefix(thing).strip()
        shown = f"{f'``{prefix}`` ' if prefix else ''}{shown}\\ ``{short_arguments(thing)}``"
    return [shown, *textwrap.wrap(_sentence(thing) + also, 96, **_INDENTED)]


_INDENTED = {"initial_indent": "   ", "subsequent_indent": "   "}


if __name__ == "__main__":
    PAGE.write_text(overview())
