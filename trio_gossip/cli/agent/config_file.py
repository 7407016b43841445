"""The options of an agent from a TOML file, and from the environment."""

from __future__ import annotations

import difflib
import re
import tomllib
from typing import TYPE_CHECKING, Any, Final, cast

import click

from trio_gossip._util.text import BadInputError, in_one_line, read_text
from trio_gossip.cli.agent.settings import is_setting

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

FILE_BYTES_MAX: Final = 65_536
"""Longest configuration file; a longer one is refused."""

ENVIRONMENT: Final = "TRIO_GOSSIP_"
"""Before the name of an option, ``--leave-at-eof`` is ``TRIO_GOSSIP_LEAVE_AT_EOF``."""


def configurable(command: Callable[..., Any]) -> click.Command:
    """Let a command take its options from the environment too, and from a file."""
    made = cast("click.Command", command)
    for name, option in _options(made).items():
        option.envvar = ENVIRONMENT + name.replace("-", "_").upper()
    file = click.Option(
        ["--config"],
        metavar="FILE",
        envvar=f"{ENVIRONMENT}CONFIG",
        is_eager=True,
        expose_value=False,
        callback=_load_defaults,
        help="Take options from this TOML file, by their long names. Variables and the"
        " command line override it.",
    )
    made.params.insert(0, file)
    return made


def _options(command: click.Command) -> dict[str, click.Option]:
    found = (each for each in command.params if isinstance(each, click.Option))
    return {max(each.opts, key=len).lstrip("-"): each for each in found}


def _load_defaults(ctx: click.Context, _: click.Parameter, path: str | None) -> None:
    """Make what a file says the defaults of this run.

    Raises:
        BadInputError: it cannot be read, or something in it is wrong. Each mistake but the last has
            been printed.
    """
    if path is None:
        return
    text = read_text("--config", path, FILE_BYTES_MAX)
    try:
        table = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        at = re.search(r" \(at line (\d+), column \d+\)$", str(error))
        reason = str(error)[: at.start()] if at else str(error)
        line = at[1] if at else str(text.count("\n") + 1)
        raise BadInputError(f"{path}:{line}: {in_one_line(reason).lower()}") from None
    values: dict[str, Any] = {}
    errors = [
        f"{path}:{_line_of(key, text, inner)}: {problem}"
        for key, whole in table.items()
        for inner, value in _entries(whole)
        for problem in _apply_option(ctx, key, value, values)
    ]
    if errors:
        for each in errors[:-1]:
            click.echo(f"trio-gossip: {in_one_line(each)}", err=True)
        raise BadInputError(errors[-1])
    ctx.default_map = {**(ctx.default_map or {}), **values}


def _entries(value: Any) -> list[tuple[str, Any]]:
    """A table as one for each of its names, so that each mistake has its own line."""
    if not isinstance(value, dict) or not value:
        return [("", value)]
    return [(name, {name: each}) for name, each in cast("dict[str, Any]", value).items()]


def _apply_option(
    ctx: click.Context, key: str, value: Any, values: dict[str, Any]
) -> Iterator[str]:
    """Note the value of an option; gives what is wrong with it."""
    options = _options(ctx.command)
    name = key.replace("_", "-")
    option = options.get(name)
    if option is None or not option.expose_value:
        if is_setting(key):
            yield f"{key} is a setting: write it in the table [set]"
            return
        near = difflib.get_close_matches(name, options, 1)
        yield f"there is no option {key!r}" + (f"; is it {near[0]!r}?" if near else "")
        return
    if option.multiple and isinstance(value, dict):  # tags as a table
        value = [f"{each}={text}" for each, text in cast("dict[str, Any]", value).items()]
    is_list = option.multiple and value.__class__ is list
    parts: list[Any] = [*value] if is_list else [value]
    wanted = (bool,) if option.is_flag else (str, int)
    if not all(
        isinstance(each, wanted) and isinstance(each, bool) == option.is_flag for each in parts
    ):
        yield f"{key} must be {'true or false' if option.is_flag else 'text'}, not {value!r}"
        return
    if not option.is_flag:
        parts = [str(each) for each in parts]
        value = parts[0] if parts else ""
    try:
        option.type_cast_value(ctx, parts if option.multiple else value)
    except click.BadParameter as error:
        yield f"{key}: {error.message}"
    else:
        values[option.name] = [*values.get(option.name, ()), *parts] if option.multiple else value


def _line_of(key: str, text: str, inner: str = "") -> int:
    """The line in which a name stands first; or the ``inner`` one of its table, behind it."""
    at = 0
    for name in filter(None, (key, inner)):
        line = rf"^[ \t]*\[*[ \t]*[\"']?{re.escape(name)}[\"']?[ \t]*[=.\]]"
        found = re.compile(line, re.MULTILINE).search(text, at)
        at = found.start() if found else at
    return text.count("\n", 0, at) + 1
