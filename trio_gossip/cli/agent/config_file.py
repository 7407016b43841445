"""Agent options from a TOML file and from environment variables."""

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
"""Maximum size of a configuration file. A larger file is rejected."""

ENVIRONMENT: Final = "TRIO_GOSSIP_"
"""Prefix of environment variables: ``--leave-at-eof`` becomes ``TRIO_GOSSIP_LEAVE_AT_EOF``."""


def configurable(command: Callable[..., Any]) -> click.Command:
    """Give each option of a command an environment variable, and add ``--config``."""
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
        help="Read options from this TOML file, keyed by their long names. TRIO_GOSSIP_*"
        " environment variables and the command line override it.",
    )
    made.params.insert(0, file)
    return made


def _options(command: click.Command) -> dict[str, click.Option]:
    found = (each for each in command.params if isinstance(each, click.Option))
    return {max(each.opts, key=len).lstrip("-"): each for each in found}


def _load_defaults(ctx: click.Context, _: click.Parameter, path: str | None) -> None:
    """Load a configuration file as the option defaults of this run.

    Raises:
        BadInputError: The file is unreadable or invalid. The exception carries the last error; any
            earlier errors have been printed.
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
    """Split a table into single-entry tables, so that each error gets its own line number."""
    if not isinstance(value, dict) or not value:
        return [("", value)]
    return [(name, {name: each}) for name, each in cast("dict[str, Any]", value).items()]


def _apply_option(
    ctx: click.Context, key: str, value: Any, values: dict[str, Any]
) -> Iterator[str]:
    """Validate one option and store it in ``values``, or yield its error message."""
    options = _options(ctx.command)
    name = key.replace("_", "-")
    option = options.get(name)
    if option is not None and not option.expose_value:
        yield f"{key} cannot be set in a file: use --{name} on the command line"
        return
    if option is None:
        if is_setting(key):
            yield f"{key} is a setting: put it in the [set] table"
            return
        near = difflib.get_close_matches(name, options, 1)
        yield f"unknown option {key!r}" + (f"; did you mean {near[0]!r}?" if near else "")
        return
    if option.multiple and isinstance(value, dict):  # tags or settings given as a table
        value = [f"{each}={text}" for each, text in cast("dict[str, Any]", value).items()]
    is_list = option.multiple and value.__class__ is list
    parts: list[Any] = [*value] if is_list else [value]
    wanted = (bool,) if option.is_flag else (str, int)
    if not all(
        isinstance(each, wanted) and isinstance(each, bool) == option.is_flag for each in parts
    ):
        yield f"{key} must be {'true or false' if option.is_flag else 'a string'}, not {value!r}"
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
    """Return the number of the first line that defines ``key``, or ``inner`` in its table."""
    at = 0
    for name in filter(None, (key, inner)):
        line = rf"^[ \t]*\[*[ \t]*[\"']?{re.escape(name)}[\"']?[ \t]*[=.\]]"
        found = re.compile(line, re.MULTILINE).search(text, at)
        at = found.start() if found else at
    return text.count("\n", 0, at) + 1
