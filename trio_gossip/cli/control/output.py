"""The printing of responses as JSON or text, and of warnings beside them."""

from __future__ import annotations

import os
import shutil
import sys
import textwrap
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

import click

from trio_gossip._control.wire import ControlWireError, Tree, tree_from
from trio_gossip._model.in_parts import gather, json_pieces
from trio_gossip._runtime.wildcards import NameKind, wildcard_warning
from trio_gossip._util.text import BadInputError, visible
from trio_gossip.cli.control.client import ControlResponse, ask, iter_rows, part_of
from trio_gossip.cli.printing import value_pieces

_WIDTH_MIN: Final = 40


def run(
    control: str,
    as_json: bool,
    request: Sequence[Any],
    read: Callable[[ControlResponse], Tree],
    lines: Callable[[Tree], Iterable[str]],
) -> Tree:
    """Send a request, print the decoded response as JSON or text, and return it.

    Raises:
        click.ClickException: The member refused. Any rows that came with the error are printed.
        BadInputError: No member responded, or the response was malformed.
    """
    return show(control, as_json, ask(control, *request), read, lines)


def show(
    control: str,
    as_json: bool,
    response: ControlResponse,
    read: Callable[[ControlResponse], Tree],
    lines: Callable[[Tree], Iterable[str]],
) -> Tree:
    """Decode, print and return a response that was already received; see :func:`run`."""
    if response.error is not None and not response.rows:
        raise click.ClickException(response.error)
    try:
        found = read(response)
    except ControlWireError as error:
        result = f"malformed response: {error}"
        raise BadInputError(f"--control {control}: {result}") from error
    if as_json:
        echo_pieces(json_pieces(found))
    else:
        for line in lines(found):
            click.echo(line)
    if response.error is not None:
        raise click.ClickException(response.error)
    return found


def echo_pieces(pieces: Iterable[str]) -> None:
    """Print pieces of text, followed by a line break."""
    for part in gather(pieces, "\n"):
        click.echo(part, nl=False)


def announce_cluster(control: str, as_json: bool) -> None:
    """Tell a person at a terminal which cluster the command has reached.

    Raises:
        BadInputError: No member responded.
    """
    # "ssh -t" and "docker exec -t" merge standard error into the JSON that a script reads.
    if as_json or not sys.stderr.isatty():
        return
    with suppress(click.ClickException, ControlWireError):  # left to the command's own request
        tree = tree_from(iter_rows(control, "info"))
        name = tree.get("cluster")
        member = part_of(tree, "member")
        through = f"{member.get('name')} at {member.get('address')} (process {tree.get('pid')})"
        cluster = f"cluster {name!r}" if name else "unnamed cluster"
        click.echo(visible(f"{cluster}, through {through}"), err=True)


def can_warn(as_json: bool) -> bool:
    """Return whether a line on standard error stays apart from any JSON."""
    # A script may read both streams as one, through "ssh -t" or "docker exec -t".
    is_one_terminal = sys.stdout.isatty() and sys.stderr.isatty()
    return not (as_json and is_one_terminal)


def warn(text: str, as_json: bool) -> None:
    """Print a warning on standard error, unless a terminal would mix it into the JSON."""
    if can_warn(as_json):
        click.echo(visible(f"warning: {text}"), err=True)


def warn_of_wildcards(kind: NameKind, *names: str) -> None:
    """Print a warning for each name that ends in ``*``."""
    for name in dict.fromkeys(names):
        if text := wildcard_warning(kind, name):
            click.echo(f"warning: {text}", err=True)


def terminal_width() -> int | None:
    """Return the terminal width, or None for a pipe or file, where nothing is abbreviated."""
    is_seen = sys.stdout.isatty() or os.environ.get("COLUMNS")
    return max(shutil.get_terminal_size().columns, _WIDTH_MIN) if is_seen else None


def is_isolated(tree: Tree) -> bool:
    """Return whether the responding member is isolated, so that its view may be stale."""
    return part_of(tree, "trouble").get("kind") == "cut off"


def trouble_lines(tree: Tree, width: int | None = None) -> Iterator[str]:
    """Yield a warning about the responding member itself, if any, to print before other output."""
    if trouble := part_of(tree, "trouble"):
        text = visible(f"{str(trouble.get('kind')).upper()}: {trouble.get('text')}")
        for line in textwrap.wrap(text, width) if width else [text]:
            yield click.style(line, fg="red", bold=True)
        yield ""


def table(titles: Sequence[str], rows: Iterable[Sequence[str | bytes]]) -> Iterator[str]:
    """Format sorted rows under their titles, omitting columns that are empty in every row."""
    ordered = sorted(map(tuple, rows))
    shown = [n for n in range(len(titles)) if n == 0 or any(row[n] for row in ordered)]
    return columns([[row[n] for n in shown] for row in (titles, *ordered)])


def columns(rows: Iterable[Sequence[str | bytes]]) -> Iterator[str]:
    """Format rows as aligned columns. Values belong in the last one, as bytes."""
    rows = list(rows)
    # The last column is not padded, so each large value in it is converted only for its own line.
    padded = [[_cell_text(cell) for cell in row[:-1]] for row in rows]
    widths = [max(map(_width_of, column)) for column in zip(*padded, strict=True)]
    for first, row in zip(padded, rows, strict=True):
        cells = (
            cell + " " * (width - _width_of(cell))
            for cell, width in zip(first, widths, strict=True)
        )
        yield "  ".join([*cells, _cell_text(row[-1])]).rstrip()


def _cell_text(cell: str | bytes) -> str:
    # Names, metadata and errors come from other members and may contain terminal escapes.
    return visible(cell) if isinstance(cell, str) else "".join(value_pieces(cell))


def _width_of(text: str) -> int:
    """Return the width of ``text`` in terminal columns. Wide East Asian characters take two."""
    return sum(2 if unicodedata.east_asian_width(character) in "WF" else 1 for character in text)
