"""Commands that work through a running agent: state, broadcasts, tags and questions to members."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

import click

from trio_gossip._control.wire import ROWS_MAX, ControlWireError, Tree
from trio_gossip._model.as_json import text_fields
from trio_gossip._util.text import BadInputError, in_one_line, visible
from trio_gossip.cli.agent.command import tag
from trio_gossip.cli.control.client import (
    RESPONSE_SECONDS,
    Response,
    ask,
    control_options,
    iter_rows,
    member_records,
    poll_changes,
    run,
    table,
)
from trio_gossip.cli.terminal import EXIT_DONE, EXIT_FAILED
from trio_gossip.services._state.records import VALUE_BYTES_MAX

TAGS_MAX: Final = 10
"""Tags that one command changes; more are refused."""

ASK_TIMEOUT_SECONDS: Final = 60
"""How long ``ask`` waits for answers, unless it is told another time."""

ASK_TIMEOUT_SECONDS_MAX: Final = 86_400
"""Longest time that ``ask`` can be told to wait; more is bad input."""


def _read_value(text: str) -> bytes:
    """A value as it was written, or from standard input for ``-``."""
    if text == "-":
        data = sys.stdin.buffer.read(VALUE_BYTES_MAX + 1)
    else:
        data = text.encode(errors="surrogateescape")
    if len(data) > VALUE_BYTES_MAX:
        raise BadInputError(f"that has more than {VALUE_BYTES_MAX} bytes")
    return data


def _items(answer: Response) -> list[Tree]:
    """Keys and values as objects."""
    items: list[Tree] = []
    for row in answer.rows:
        match row:
            case [str(owner), str(key), bytes(value)]:
                items.append({"key": key, "owner": owner, **text_fields("value", value)})
            case _:
                raise ControlWireError("a row that is no key")
    return items


def _item_lines(result: Tree) -> Iterator[str]:
    titles = ("key", "owner", "value")
    return table(titles, [[each[title] for title in titles] for each in result["items"]])


def _done(answer: Response) -> Tree:
    match answer.rows:
        case ([bool(done)],):
            return {"done": done}
        case _:
            raise ControlWireError("not one word")


def _group(plane: str, about: str) -> click.Group:
    """The commands for one kind of state."""

    @click.group(plane, help=about, invoke_without_command=True)
    @click.pass_context
    def group(ctx: click.Context) -> None:
        if ctx.invoked_subcommand is None:
            click.echo(ctx.get_help())

    @group.command("list")
    @click.argument("prefix", default="")
    @control_options
    def list_keys(*, prefix: str, control: str, as_json: bool) -> None:
        """Show the keys that begin with PREFIX, all by default."""
        request = [plane, "list", prefix]
        run(control, as_json, request, lambda answer: {"items": _items(answer)}, _item_lines)

    @group.command()
    @click.argument("prefix", default="")
    @control_options
    def watch(*, prefix: str, control: str, as_json: bool) -> None:
        """Show each value that changes, until Ctrl-C; first all that there are."""
        for item in poll_changes(control, [plane, "list", prefix], _items, ("owner", "key")):
            if as_json:
                click.echo(json.dumps(item))
            else:
                text = visible(f"{item['owner']} {item['key']}")
                value = item["value"]
                click.echo(f"{text} is gone" if value is None else f"{text} = {visible(value)}")

    @group.command()
    @click.argument("key")
    @click.option("--member", default="", metavar="NAME", help="Whose key; default: the agent's.")
    @control_options
    def get(*, key: str, member: str, control: str, as_json: bool) -> int:
        """Print the value of a key; exits with 1 if there is none."""
        answer = ask(control, plane, "get", key, member)
        if answer.error is not None:
            raise click.ClickException(answer.error)
        items = _items(answer)
        if as_json:
            click.echo(json.dumps(items[0] if items else None))
        elif items:
            click.echo(answer.rows[0][2])
        return EXIT_DONE if items else EXIT_FAILED

    @group.command("set")
    @click.argument("key")
    @click.argument("value")
    @control_options
    def set_value(*, key: str, value: str, control: str, as_json: bool) -> None:
        """Write a value; "-" takes it from standard input."""
        run(control, as_json, [plane, "set", key, _read_value(value)], _done, lambda _: ())

    @group.command()
    @click.argument("key")
    @control_options
    def delete(*, key: str, control: str, as_json: bool) -> int:
        """Delete a key; exits with 1 if there was none."""
        found = run(control, as_json, [plane, "delete", key], _done, lambda _: ())
        return EXIT_DONE if found["done"] else EXIT_FAILED

    return group


state = _group("state", "Keys that each member writes for itself, and all read.")
shared = _group("shared", "Keys that all members write: the last one wins.")


@click.command()
@click.argument("text")
@click.option("--event", default="", metavar="NAME", help="As this event, among agents of Serf.")
@control_options
def broadcast(*, text: str, event: str, control: str, as_json: bool) -> None:
    """Send TEXT to every other member; "-" takes it from standard input."""
    name = [event] if event else []
    run(control, as_json, ["broadcast", _read_value(text), *name], _done, lambda _: ())


@click.command("ask")
@click.argument("words", nargs=-1, metavar="NAME QUESTION [PAYLOAD]")
@click.option("--tag", metavar="NAME[=VALUE]", help="Ask all with this tag; then without NAME.")
@click.option(
    "--timeout",
    type=click.IntRange(1, ASK_TIMEOUT_SECONDS_MAX),
    default=ASK_TIMEOUT_SECONDS,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for answers.",
)
@control_options
def ask_members(
    *, words: tuple[str, ...], tag: str | None, timeout: int, control: str, as_json: bool
) -> int:
    """Ask a member something, and print its answer.

    PAYLOAD goes with the question; "-" takes it from standard input. Exits with 1 if somebody did
    not answer.
    """
    if tag is not None:
        words = (tag, *words)
    if not 2 <= len(words) <= 3:
        raise BadInputError("write: ask NAME QUESTION, or: ask --tag NAME=VALUE QUESTION")
    target, question, *payload = words
    request = (
        tag is not None,
        target,
        question,
        _read_value(payload[0]) if payload else b"",
        timeout,
    )
    answer, answered, missing = bytearray(), 0, 0
    for row in iter_rows(control, "ask", *request, seconds=RESPONSE_SECONDS + timeout):
        match row:
            case [str(name), bytes(chunk), bool(is_whole)]:
                answer += chunk
                if is_whole:
                    _show(name, bytes(answer), as_json=as_json, is_only=tag is None)
                    answer.clear()
                    answered += 1
            case [str(name), str(error)]:
                missing += 1
                if as_json:
                    click.echo(json.dumps({"name": name, "error": error}))
                else:
                    click.echo(f"trio-gossip: {in_one_line(error)}", err=True)
            case _:
                raise BadInputError(f"--control {control}: the agent's answer makes no sense")
    if not answered and not missing:
        raise click.ClickException(f"no live member has the tag {target!r}")
    return EXIT_FAILED if missing else EXIT_DONE


def _show(name: str, answer: bytes, *, as_json: bool, is_only: bool) -> None:
    """Print an answer: exact for another program, and so that a terminal does nothing but show it
    for people.
    """
    if as_json:
        click.echo(json.dumps({"name": name, **text_fields("answer", answer)}))
    elif is_only and not sys.stdout.isatty():
        click.echo(answer, nl=False)
    else:
        before = "" if is_only else f"{visible(name)}: "
        for line in answer.decode(errors="backslashreplace").splitlines() or [""]:
            click.echo(before + visible(line.expandtabs()))


@click.command()
@click.argument("key")
@click.option(
    "--count",
    type=click.IntRange(1, ROWS_MAX),
    default=1,
    show_default=True,
    help="Most owners to name.",
)
@click.option("--tag", "wanted", default="", metavar="NAME[=VALUE]", help="Only with this tag.")
@control_options
def owners(*, key: str, count: int, wanted: str, control: str, as_json: bool) -> int:
    """Name the member that owns KEY, as the agent sees it; exits with 1 if there is none."""

    def read(answer: Response) -> Tree:
        return {"key": key, "owners": member_records(answer.rows)}

    def lines(result: Tree) -> Iterator[str]:
        return (visible(each["name"]) for each in result["owners"])

    found = run(control, as_json, ["owners", key, count, wanted], read, lines)
    return EXIT_DONE if found["owners"] else EXIT_FAILED


@click.command()
@click.argument("changes", nargs=-1, type=tag, metavar="[NAME=VALUE]...")
@click.option("--remove", "removed", multiple=True, metavar="NAME", help="Remove this tag.")
@control_options
def tags(
    *, changes: Sequence[tuple[str, str]], removed: Sequence[str], control: str, as_json: bool
) -> None:
    """Show the tags of the agent, and change some of them before."""
    wanted: list[Any] = [word for change in changes for word in change]
    wanted += [word for name in removed for word in (name, None)]
    if len(wanted) > 2 * TAGS_MAX:
        raise BadInputError(f"change {TAGS_MAX} tags at most at once")

    def read(answer: Response) -> Tree:
        return {"tags": {str(name): str(value) for name, value in answer.rows}}

    run(
        control,
        as_json,
        ["tags", *wanted],
        read,
        lambda result: (visible(f"{name}={value}") for name, value in result["tags"].items()),
    )
