"""The arguments that a call of ``open_member`` amounts to, with the environment if it asks for it.

Only the call shows which arguments are explicit, so this runs before their defaults are applied.
"""

from __future__ import annotations

from functools import wraps
from inspect import signature
from typing import TYPE_CHECKING, Any, Final, ParamSpec, TypeVar

import attrs

from trio_gossip._bootstrap.options import values
from trio_gossip._bootstrap.options.environment import (
    describe_overruled_variables,
    describe_unknown_variables,
    read_options,
)
from trio_gossip._bootstrap.options.option import hint, spellings
from trio_gossip._bootstrap.options.settings import SETTINGS
from trio_gossip._bootstrap.options.table import OPTIONS
from trio_gossip._model.booleans import as_boolean
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import ConfigError
from trio_gossip._runtime.stand_in import TEST_MACHINE
from trio_gossip._util.logs import get_logger
from trio_gossip._util.variables import variable_text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from inspect import BoundArguments

    from trio_gossip._bootstrap.options.option import Option

logger = get_logger("trio_gossip.options")

P = ParamSpec("P")
T = TypeVar("T")

_FOR_PROGRAMS: Final = tuple(each for each in OPTIONS if each.is_for_programs)
_NOT_ARGUMENTS: Final = {"config_file": "config", "no_control": "control", "changes": None}
"""The options that a program has no argument for, each with the nearest argument."""

_ARGUMENT_GUESSES: Final = {"environ": "env", "environment": "env", "from_env": "env"}


def with_resolved_arguments(opener: Callable[P, T]) -> Callable[P, T]:
    """Decorate ``open_member``, so that it receives the result of :func:`resolve_arguments`."""
    parameters = signature(opener)

    @wraps(opener)
    def opened(*args: P.args, **kwargs: P.kwargs) -> T:
        arguments = resolve_arguments(explicit_arguments(parameters.bind(*args, **kwargs)))
        if arguments["env"]:
            _log_ignored_variables(arguments)
        if (machine := TEST_MACHINE.get()) is not None:
            arguments = machine.adjust(arguments)
        call: Callable[..., T] = opener
        return call(**arguments)

    return opened


def explicit_arguments(call: BoundArguments) -> dict[str, Any]:
    """Return the arguments of a call by name, with the settings among them.

    Raises:
        TypeError: A keyword is unknown.
    """
    arguments = dict(call.arguments)
    changes: dict[str, Any] = arguments.pop("changes", {})
    check_keywords(changes, call.signature.parameters.keys() - {"changes"})
    return arguments | changes


def check_keywords(keywords: Iterable[str], arguments: Iterable[str]) -> None:
    """Raise TypeError for a keyword that is neither a setting nor one of ``arguments``.

    The message suggests the name that was probably meant.
    """
    valid = {*SETTINGS, *arguments}
    for each in keywords:
        if each not in valid:
            options = [option for option in _FOR_PROGRAMS if _argument_of(option)]
            known = spellings(options, _argument_of) | _ARGUMENT_GUESSES
            known = {name: name for name in valid} | known
            advice = hint(each, {word: repr(name) for word, name in known.items()})
            raise TypeError(
                f"unexpected keyword argument {each!r}: Config has no such setting{advice}"
            )


def _argument_of(option: Option) -> str:
    return _NOT_ARGUMENTS.get(option.key, option.key) or ""


def resolve_arguments(explicit: Mapping[str, Any]) -> dict[str, Any]:
    """Return the ``explicit`` arguments with their text parsed, and those from the environment.

    The result can be resolved again without changing. Its lists and dicts are copies.

    Raises:
        ConfigError: An argument, a variable or the configuration file is invalid.
    """
    arguments = {
        key: value.copy() if value.__class__ in (dict, list) else value
        for key, value in explicit.items()
    }
    for option in _FOR_PROGRAMS:
        if option.key in arguments:
            arguments[option.key] = _parsed(option, arguments[option.key])
    arguments["env"] = as_boolean("env", arguments.get("env"))
    if not arguments["env"]:
        return arguments
    in_config = _chosen_in(arguments.get("config"))
    found = read_options(dict.fromkeys([*arguments, *in_config]), _FOR_PROGRAMS)
    found |= found.pop("changes")
    return {key: value for key, value in found.items() if key not in in_config} | arguments


def _parsed(option: Option, value: Any) -> Any:
    """Interpret an argument that a program may have taken from a variable of its own."""
    if option.is_flag:
        return as_boolean(option.key, value)
    if not isinstance(value, str):
        return value
    if option.parse is values.seeds:
        return [value] if value.strip() else []
    if value and option.parse in (values.boolean_or_path, values.output_path):
        try:
            return option.parse(value)
        except ValueError as error:
            raise ConfigError(f"{option.key}: {error}") from None
    return value


def _chosen_in(config: object) -> dict[str, Any]:
    """Return what a ``config`` argument decides: the profile, and its fields without defaults."""
    if not isinstance(config, Config):
        return {}
    fields = attrs.fields_dict(Config)
    chosen = attrs.asdict(config, recurse=False).items()
    return {"profile": None} | {key: value for key, value in chosen if value != fields[key].default}


def _log_ignored_variables(arguments: Mapping[str, Any]) -> None:
    # Resolved arguments include the values of the variables in force, which so never differ.
    given = {**_chosen_in(arguments.get("config")), **arguments}
    for line in describe_unknown_variables() + describe_overruled_variables(given, _FOR_PROGRAMS):
        logger.warning("%s", line)
    for option in OPTIONS:
        if not option.is_for_programs and variable_text(option.variable):
            logger.info("%s is ignored: it applies only to an agent", option.variable)
