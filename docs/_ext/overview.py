"""Generator of ``api.rst``, a summary of the API that is readable without building the manual."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import get_args

from signatures import short_signature

import trio_gossip as api
from trio_gossip import open_member, start_member

INTERNAL = ("publish", "end", "has_room")
"""Methods that only the driver calls, which the summary omits."""

PAGE = Path(__file__).resolve().parent.parent / "api.rst"

PARTS = {
    "Running a member": (open_member, start_member, api.open_cluster, api.Cluster),
    "Members": (api.Member,),
    "Events": (api.Subscription, *get_args(api.Event)),
    "State": (api.ClusterState, api.ClusterShared, api.StateChanges),
    "Pub/sub": (api.Messages, api.TopicMessage, api.Gap),
    "Jobs": (api.current_job, api.JobRun, api.JobStatus),
    "Presence": (api.ClusterPresence, api.Present),
    "Encryption keys": (api.ClusterKeys,),
}


def overview() -> str:
    """Return the text of the page."""
    lines = [
        "The API at a glance",
        "===================",
        "",
        "Await the functions that are marked ``async``. Arguments after ``*`` are keyword-only.",
        ":doc:`cluster` has the types, defaults and exceptions.",
    ]
    for title, things in PARTS.items():
        lines += ["", "", title, "-" * len(title), ""]
        for thing in things:
            lines += _entry(thing.__name__, thing)
            if inspect.isclass(thing):
                for name, member in _members(thing):
                    lines += _entry(f"{thing.__name__}.{name}", member)
    return "\n".join(lines) + "\n"


def _members(owner: type) -> Iterator[tuple[str, object]]:
    for name, member in inspect.getmembers_static(owner):
        if name in ("count", "index") and issubclass(owner, tuple):
            continue
        is_call = callable(member) or isinstance(member, property | cached_property | classmethod)
        if is_call and name[0] != "_" and (owner is api.Cluster or name not in INTERNAL):
            yield name, member


def _entry(name: str, thing: object) -> list[str]:
    """Return the lines for one object: its signature and the first sentence of its docstring."""
    text = inspect.getdoc(thing) or ""
    sentence = re.split(r"(?<=\.)\s", " ".join(text.split("\n\n")[0].split()), maxsplit=1)[0]
    sentence = re.sub(r":\w+:`~?(?:\w+\.)*(\w+)(?: <.*?>)?`", r"``\1``", sentence)
    is_function = callable(thing) and not inspect.isclass(thing)
    shown = short_signature(name, thing) if is_function else name
    return [f"``{shown}``", *textwrap.wrap(sentence, 96, **_INDENTED)]


_INDENTED = {"initial_indent": "   ", "subsequent_indent": "   "}


if __name__ == "__main__":
    PAGE.write_text(overview())
