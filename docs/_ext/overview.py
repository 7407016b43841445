"""Generator of the index of the API, which is readable without building the manual."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

from signatures import async_prefix, short_arguments

import trio_gossip as api

OMITTED = ("publish", "end", "has_room", "items_set_aside", "restore")
"""Methods that only the library or an upgrade calls, except in ``Cluster`` and ``Replica``."""

PAGE = Path(__file__).resolve().parent.parent / "reference/api/index.rst"

VARIANTS = ("_json", "_text")
"""Suffixes of the methods that encode and decode for a method that works with bytes."""

PARTS = {
    "Running a member": "open_member start_member is_ready wait_ready",
    "State": "shared state expiring confirm SharedValue ClusterShared ClusterState ExpiringMap",
    "Replicas": "replicate Replica",
    "Pub/sub": "publish subscribe flush_topics Topic Messages",
    "Presence": "presence ClusterPresence",
    "Jobs": "add_cron add_every add_singleton run_once current_job JobHandle JobRun",
    "Calls (RPC)": (
        "answers ask ask_any ask_owner ask_all stream stream_any stream_owner"
        " current_caller Call StreamCall"
    ),
    "Members and events": "local members member wait_member owners update_tags events",
}
"""What most programs use: for each feature, methods of ``Cluster`` and names of the package."""

OTHER_PARTS = {
    "For operators": {
        "Diagnostics": (
            "trouble explain gone is_isolated reached health_score ping round_trip statistics"
        ),
        "Membership": "join leave forget",
        "Jobs and the store": "jobs trigger_job forget_job backup",
        "Encryption": "keys reload_certificates Keyring ClusterKeys",
    },
    "Lower-level API": {
        "A member that you assemble and join by hand": "open_cluster serve_cluster",
        "Messages without a topic": "broadcast send send_reliable",
        "Settings, metadata and the member table": "config update_meta version",
    },
    "Jobs that you await": {
        "Prefer the ``add_`` methods, because each of these needs its own task": (
            "run_cron run_every run_while_owner"
        ),
    },
}
"""The rest, which the summary only names: for each heading, groups of such names."""

INTRODUCTION = """\
API reference
=============

.. module:: trio_gossip

This page lists the methods, with those that most programs need first. Await those that are marked
``async``. A :ref:`declaration <api-names>` gives a call, a topic or a key its types. Pass it to a
method where you would pass the name.

The page of each topic has the details, and the types of results and events. Import all names from
``trio_gossip``, unless a page gives another module.

Sphinx fills those pages from the docstrings. To read a docstring without Sphinx, run
``python -m pydoc trio_gossip.Cluster.ask_any`` where the package is installed, or call ``help()``
on the object. Neither shows the docstrings of the settings, which are in
``docs/reference/settings.md``.

.. toctree::
   :maxdepth: 1

   member
   membership
   events
   calls
   jobs
   pubsub
   state
   keys
   diagnostics
   errors
   config
   threads
   transports
   transport_classes
   engine

:doc:`/reference/settings` describes :class:`Config`, :doc:`/guides/asyncio_and_threads` the member
for threads, :doc:`/testing/reference` the test kit, and :doc:`transports` the transports.
"""


def overview() -> str:
    """Return the text of the page."""
    lines = INTRODUCTION.splitlines()
    methods = dict(_members(api.Cluster))

    def take(names: str) -> Iterator[tuple[str, object]]:
        for name in names.split():
            if name in methods:
                yield f"Cluster.{name}", methods.pop(name)
            else:
                yield name, getattr(api, name)

    for title, names in PARTS.items():
        lines += _heading(title)
        for name, thing in take(names):
            lines += _entry(name, thing)
    for title, groups in OTHER_PARTS.items():
        lines += _heading(title)
        for group, names in groups.items():
            lines += _definition(group, ", ".join(_link(name) for name, _ in take(names)))
    if methods:
        missing = ", ".join(methods)
        raise ValueError(
            f"the summary lacks these methods of Cluster: {missing}; "
            "add them to PARTS or OTHER_PARTS in docs/_ext/overview.py, and run that file"
        )
    lines += [*_heading("JSON and text variants"), *_variants()]
    lines += ["", "", ".. _exception-tree:", "", "Exceptions", "----------", ""]
    lines += [*_tree(api.GossipError, 0), *_tree(api.KeyringError, 0)]
    return "\n".join(lines).rstrip() + "\n"


def _heading(title: str) -> list[str]:
    return ["", "", title, "-" * len(title), ""]


def _definition(term: str, text: str) -> list[str]:
    return [term, *textwrap.wrap(text, 96, initial_indent="   ", subsequent_indent="   ")]


def _variants() -> Iterator[str]:
    """Yield a list of the methods that encode and decode, by class."""
    yield from ("These encode and decode for you where you use a name without a declaration.", "")
    for owner in ("Cluster", "ClusterShared", "ClusterState", "ExpiringMap", "ClusterPresence"):
        public = (name for name in dir(getattr(api, owner)) if name[0] != "_")
        links = (_link(f"~{owner}.{name}") for name in public if name.endswith(VARIANTS))
        yield from _definition(_link(owner), ", ".join(links))


def _link(name: str) -> str:
    return f":obj:`{_target(name)}`"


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
        if (
            is_call
            and name[0] != "_"
            and (owner in (api.Cluster, api.Replica) or name not in OMITTED)
        ):
            yield name, member


def _sentence(thing: object) -> str:
    """Return the first sentence of a docstring."""
    text = inspect.getdoc(thing) or ""
    sentence = re.split(r"(?<=\.)\s", " ".join(text.split("\n\n")[0].split()), maxsplit=1)[0]
    sentence = re.sub(r"; see :\w+:`[^`]+`\.$", ".", sentence)
    return re.sub(r":\w+:`~?(?:\w+\.)*(\w+)(?: <.*?>)?`", r"``\1``", sentence)


def _arguments(thing: object) -> str:
    """Return the arguments of a function, and nothing for a class or a property."""
    return short_arguments(thing) if callable(thing) and not inspect.isclass(thing) else ""


def _entry(name: str, thing: object) -> list[str]:
    """Return the lines for one object: its signature, its summary, and the methods of a class."""
    shown, text = _link(name), _sentence(thing)
    if thing is api.start_member:  # its long signature is that of the entry before it
        shown += "\\ ``(...)``"
        text += " It takes the arguments of ``open_member``."
    elif arguments := _arguments(thing):
        prefix = async_prefix(thing).strip()
        shown = f"{f'``{prefix}`` ' if prefix else ''}{shown}\\ ``{arguments}``"
    elif inspect.isclass(thing):
        calls = [
            f"``{async_prefix(member) if callable(member) else ''}{each}{_arguments(member)}``"
            for each, member in _members(thing)
        ]
        text += f" It has {', '.join(calls)}." if calls else ""
    return _definition(shown, text)


if __name__ == "__main__":
    PAGE.write_text(overview())
