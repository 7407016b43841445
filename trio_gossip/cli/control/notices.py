"""Warnings about a likely mistake, which change neither standard output nor the exit code."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from trio_gossip._control.wire import ControlWireError, tree_from
from trio_gossip.cli.control.client import ask, iter_rows, part_of
from trio_gossip.cli.control.output import warn

if TYPE_CHECKING:
    from collections.abc import Iterable


def warn_if_unready(control: str, as_json: bool) -> None:
    """Warn if a member says that it is not ready, or that none of its seeds responds.

    Raises:
        BadInputError: No member responded.
    """
    try:
        # Wait as long as for the result, since a member that loads its state may well be slow.
        info = tree_from(iter_rows(control, "info"))
    except (click.ClickException, ControlWireError):
        return  # left to the command's own request
    trouble = part_of(info, "trouble")
    if info.get("is_ready") is False:
        warn(
            f"the member is not ready ({info.get('cause')}), so the result may be incomplete or"
            " stale; try again when it is ready, or choose another with --control",
            as_json,
        )
    elif trouble.get("kind") == "alone":  # it is ready, although its silent seeds may have keys
        warn(f"the result may be incomplete: {trouble.get('text')}", as_json)


def warn_of_odd_removals(control: str, as_json: bool, removed: Iterable[str]) -> None:
    """Warn if ``tags --remove`` got ``role=web`` or ``role,zone``, and no tag has that name."""
    odd_names = [name for name in removed if "=" in name or "," in name]
    if not odd_names:  # only saves a request, since no name could be absent
        return
    present = {name for name, _ in ask(control, "tags").rows}
    if absent := [repr(name) for name in odd_names if name not in present]:
        warn(
            f"there is no tag named {' or '.join(absent)} to remove;"
            " write --remove NAME for each tag, without its value",
            as_json,
        )
