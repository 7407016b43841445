"""The items that ``state watch`` and ``shared watch`` print.

Each connection brings all items, and then their changes. The command compares them with what it has
printed, so a new connection adds only the lines for what has changed in between.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import takewhile
from typing import Final, NamedTuple

import click

from trio_gossip._control.wire import Tree, tree_from
from trio_gossip._util.text import BadInputError
from trio_gossip.cli.control.client import WATCH_SECONDS, item_records, iter_rows, part_of
from trio_gossip.cli.control.output import warn

RESTART_SECONDS: Final = 30.0
"""Time for which ``watch`` tries to read the keys again after it has lost its member. The command
then fails.
"""


class _Feed(NamedTuple):
    """What one connection brings: all items, and then changes until it ends."""

    items: list[Tree]
    changes: Iterable[Tree]
    is_poll: bool = False


class _Shown:
    """The items that exist according to the output so far. Its methods yield what to print."""

    def __init__(self, plane: str) -> None:
        self._is_shared = plane == "shared"
        self._items: dict[tuple[str, str], Tree] = {}

    def _slot(self, item: Tree) -> tuple[str, str]:
        # A shared key stays the same key when another member writes it, and so becomes its owner.
        return "" if self._is_shared else item["owner"], item["key"]

    def apply(self, changes: Iterable[Tree]) -> Iterator[Tree]:
        """Apply changes, and yield those that make a difference."""
        for change in changes:
            slot = self._slot(change)
            known = self._items.get(slot)
            if change["value"] is None:
                if known is not None:
                    del self._items[slot]
                    yield known | {"value": None}
            elif change != known:
                self._items[slot] = change
                yield change

    def replace(self, items: list[Tree]) -> Iterator[Tree]:
        """Take a list of all items, and yield the new and changed ones, and then the removals."""
        present = set(map(self._slot, items))
        gone = [item for slot, item in self._items.items() if slot not in present]
        yield from self.apply(items)
        yield from self.apply(item | {"value": None} for item in gone)


def follow_items(control: str, plane: str, prefix: str, *, as_json: bool) -> Iterator[Tree]:
    """Yield each item whose key starts with ``prefix``, and then each that changes, without end.

    A removed item has the ``value`` None.

    Raises:
        BadInputError: No member responds at the start, or for ``RESTART_SECONDS``.
        click.ClickException: The member cannot read the keys at the start, or for that long.
    """
    shown = _Shown(plane)
    feed = _connect(control, plane, prefix)
    while True:
        yield from shown.replace(feed.items)
        # The member has stopped, or has closed the connection because the output was not read.
        with suppress(BadInputError):
            yield from shown.apply(feed.changes)
        feed = _reconnect(control, plane, prefix, is_poll=feed.is_poll, as_json=as_json)


def _connect(control: str, plane: str, prefix: str) -> _Feed:
    """Request the items and their changes, or only the items if the member refuses to stream."""
    rows = iter_rows(control, plane, "watch", prefix, is_endless=True)
    try:
        items = list(item_records(takewhile(bool, rows)))  # an empty row ends them
    except click.ClickException:
        # A member streams to a limited number of commands, so the others poll.
        items = list(item_records(iter_rows(control, plane, "list", prefix)))
        return _Feed(items, (), is_poll=True)
    return _Feed(items, item_records(filter(None, rows), has_removals=True))


def _reconnect(control: str, plane: str, prefix: str, *, is_poll: bool, as_json: bool) -> _Feed:
    """Connect after a pause, and keep trying while the member restarts and fetches its keys."""
    until = time.monotonic() + RESTART_SECONDS
    has_failed = False
    while True:
        time.sleep(WATCH_SECONDS)
        is_last_try = time.monotonic() >= until
        try:
            if has_failed or not is_poll:
                _check_has_keys(control)
            return _connect(control, plane, prefix)
        except (BadInputError, click.ClickException) as error:
            if is_last_try:
                raise
            if not has_failed:
                warn(f"trying again for {RESTART_SECONDS:g} seconds: {error}", as_json)
            has_failed = True


def _check_has_keys(control: str) -> None:
    """Raise ClickException if the member may lack keys, which would be printed as removed."""
    info = tree_from(iter_rows(control, "info"))
    if info.get("is_ready") is False:
        raise click.ClickException(f"the member is not ready: {info.get('cause')}")
    trouble = part_of(info, "trouble")
    if trouble.get("kind") == "alone":  # it is ready, although its silent seeds may have keys
        raise click.ClickException(f"the member may lack keys: {trouble.get('text')}")
