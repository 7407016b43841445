"""The table of options and its parsers, as parameters of click commands."""

from __future__ import annotations

import logging
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from trio_gossip._bootstrap.options.option import normalized
from trio_gossip._bootstrap.options.table import OPTIONS
from trio_gossip._model.config.settings import PROFILES
from trio_gossip._util.text import BadInputError
from trio_gossip._util.variables import check_filled_in

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._bootstrap.options.option import Option

ON_COMMAND_LINE: Final = {
    normalized(option.name): option for option in OPTIONS if not option.is_secret
}
"""The agent's options by parameter name. Every user of a host can read a process's arguments."""

logger = logging.getLogger("trio_gossip.options")

profile_option = click.option(
    "--profile",
    type=click.Choice(PROFILES),
    default="lan",
    show_default=True,
    help="Timing preset: how often to probe, and how soon to declare a member failed.",
)


class Parsed(click.types.StringParamType):
    """A parameter type that applies a parser, and reports its ``ValueError`` as bad input."""

    def __init__(self, parse: Callable[[str], Any]) -> None:
        self._parse = parse

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Return the parsed value."""
        try:
            return self._parse(value)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None


def read_value(text: str, bytes_max: int, noun: str = "value") -> bytes:
    """Return an argument as bytes, or the contents of standard input if it is ``-``."""
    if text == "-":
        data = sys.stdin.buffer.read(bytes_max + 1)
    else:
        data = text.encode(errors="surrogateescape")
    if len(data) > bytes_max:
        raise BadInputError(f"the {noun} exceeds {bytes_max} bytes")
    return data


def _parse(option: Option, text: str) -> Any:
    check_filled_in(text, option.placeholder)  # no shell reads the command of a container
    return option.parse(text)


def agent_parameters() -> list[click.Parameter]:
    """Return the agent's options. They have no defaults, and do not read the environment."""
    return [_parameter(option) for option in ON_COMMAND_LINE.values()]


def _parameter(option: Option) -> click.Parameter:
    names = [f"--{option.name}"]
    if option.is_flag:
        return click.Option(names, is_flag=True, help=option.help)
    with_value = partial(click.Option, names, metavar=option.metavar, help=option.help)
    if option.advice_if_repeated:
        # Without ``multiple``, click would show the callback only the last value.
        return with_value(multiple=True, callback=partial(_parse_last, option))
    return with_value(multiple=option.is_repeatable, type=Parsed(partial(_parse, option)))


def _parse_last(
    option: Option, ctx: click.Context, param: click.Parameter, texts: tuple[str, ...]
) -> Any:
    """Parse an option's last value, and warn if it overrides another, which may be invalid."""
    if not texts:
        return None
    value = Parsed(partial(_parse, option)).convert(texts[-1], param, ctx)
    if len(set(texts)) > 1:
        logger.warning(
            "--%s is given more than once, and only the last is used; %s",
            option.name,
            option.advice_if_repeated,
        )
    return value


def typed_values(ctx: click.Context) -> dict[str, Any]:
    """Return the values of the agent's options that are on the command line, by their ``key``."""
    return {
        option.key: option.merge(ctx.params[name]) if option.is_repeatable else ctx.params[name]
        for name, option in ON_COMMAND_LINE.items()
        if is_typed(ctx, name)
    }


def is_typed(ctx: click.Context, name: str) -> bool:
    """Return whether a parameter is on the command line."""
    return ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
