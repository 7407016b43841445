"""The options that every command for a running member takes."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import click

from trio_gossip._bootstrap.options.environment import read_variable
from trio_gossip._bootstrap.options.table import BY_NAME
from trio_gossip._control.discovery import find
from trio_gossip.cli.control.client import NAME_SECONDS, info_at, part_of


def control_options(
    command: Callable[..., Any], choose: Callable[[list[str]], str | None] = lambda _: None
) -> Callable[..., Any]:
    """Add ``--control`` and ``--json`` to a command. See :func:`find` for ``choose``."""

    def find_socket(_: click.Context, __: click.Parameter, given: str | None) -> str:
        if given is None:
            variable = read_variable(BY_NAME["control"])
            if isinstance(variable, str):  # a boolean is meant for the member
                given = variable
        until = time.monotonic() + NAME_SECONDS
        return find(given, lambda path: part_of(info_at(path, until), "member").get("name"), choose)

    where = "Name or control socket of a local agent or program, if there is a choice."
    for add in (
        click.option("--json", "as_json", is_flag=True, help="Print JSON instead of text."),
        click.option("--control", metavar="NAME|PATH", callback=find_socket, help=where),
    ):
        command = add(command)
    return command
