"""The API at a glance, as a page that can be read without building it."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import get_args

import trio_gossip as api
from trio_gossip import open_member, start_member

INTERNAL = ("publish", "end", "has_room")
"""What only the driver calls."""

PAGE = Path(__file__).resolve().parent.parent / "api.rst"

PARTS = {
    "A member": (open_member, start_member, api.open_cluster, api.Cluster),
    "What others are": (api.Member,),
    "Events": (api.Subscription, *get_args(api.Event)),
    "State": (api.ClusterState, api.ClusterShared, api.StateChanges),
    "Topics": (api.Messages, api.TopicMessage, api.Gap),
    "Presence": (api.ClusterPresence, api.Present),
    "Keys": (api.ClusterKeys,),
}


def overview() -> str:
    """The whole page."""
    lines = [
        "The API at a glance",
        "===================",
        "",
        "Made from the code. :doc:`cluster` has the same with arguments and errors.",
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
    """Name, arguments without their types, and the first sentence of the docstring."""
    text = inspect.getdoc(thing) or ""
    sentence = re.split(r"(?<=\.)\s", " ".join(text.split("\n\n")[0].split()), maxsplit=1)[0]
    sentence = re.sub(r":\w+:`~?(?:\w+\.)*(\w+)(?: <.*?>)?`", r"``\1``", sentence)
    if inspect.isclass(thing) or not callable(thing):
        shown = name
    else:
        arguments = [each for each in inspect.signature(thing).parameters if each != "self"]
        shown = f"{name}({', '.join(arguments)})"
    return [f"``{shown}``", *textwrap.wrap(sentence, 96, **_INDENTED)]


_INDENTED = {"initial_indent": "   ", "subsequent_indent": "   "}


if __name__ == "__main__":
    PAGE.write_text(overview())
