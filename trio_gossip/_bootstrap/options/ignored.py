"""The environment variables that have no effect: unknown, overruled or replaced."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from trio_gossip._bootstrap.options.environment import (
    CONFIG_OPTION,
    OTHER_VARIABLES,
    read_config_file,
    read_variable,
    unknown_variables,
)
from trio_gossip._bootstrap.options.option import PREFIX, hint, nearest, spellings
from trio_gossip._bootstrap.options.settings import SETTINGS
from trio_gossip._bootstrap.options.table import BY_NAME, OPTIONS
from trio_gossip._model.addresses import Address, split_seeds
from trio_gossip._model.errors import ConfigError
from trio_gossip._util.text import visible

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from trio_gossip._bootstrap.options.option import Option

_KEY_VARIABLES: Final = tuple(
    BY_NAME[name].variable for name in ("key", "keyring", "tls-cert", "tls-key", "tls-ca")
)


class _EnvironmentValue(NamedTuple):
    """A value for the argument or setting ``key``. ``source`` is its place, as a warning has it."""

    source: str
    key: str
    value: object


def describe_overruled_variables(
    given: Mapping[str, Any], options: Sequence[Option] = OPTIONS
) -> list[str]:
    """Return a line for each variable whose value differs from the one in ``given``.

    The entries of the file that a variable names count too. No line has a value, because any
    variable may hold a misplaced secret. ``given`` has arguments and settings by ``key``.
    """
    if given.get("no_control"):
        given = {**given, "control": False}  # both options are compared as ``control``

    # If an argument names a file, the variable's file is not used at all.
    found = _values_of_environment(options, with_file="config_file" not in given)
    return [
        f"{source} is ignored, because an argument gives a different value"
        for source, key, value in found
        if key in given and _comparable(key, value) != _comparable(key, given[key])
    ]


def describe_replaced_variables(replaced: Collection[str], options: Sequence[Option]) -> list[str]:
    """Return a line for each variable or file entry whose key a program's transport replaces."""
    if not replaced:
        return []
    return [
        f"{source} is ignored, because the transport argument replaces the member's sockets"
        for source, key, _ in _values_of_environment(options, with_file=True)
        if key in replaced
    ]


def _values_of_environment(
    options: Sequence[Option], *, with_file: bool
) -> list[_EnvironmentValue]:
    """Return the values that the variables would give, and optionally those of their file."""
    found = [value for option in options for value in _values_of_variable(option)]
    if with_file:
        # Where a variable overrides an entry of the file, only the variable counts.
        in_variables = {value.key for value in found}
        found += [value for value in _values_of_file(options) if value.key not in in_variables]
    return found


def _values_of_variable(option: Option) -> list[_EnvironmentValue]:
    """Return the values that an option's variable would give. That of settings has several."""
    values: dict[str, Any]
    try:
        value = read_variable(option)
    except ConfigError as error:
        values = {option.key: error}  # which differs from every argument
    else:
        if value is None:
            values = {}
        elif option.key == "no_control" and value:
            values = {"control": False}
        elif option.key == "changes":
            values = dict(value)
        else:
            values = {option.key: value}

    if option.key == "changes":
        return [
            _EnvironmentValue(f"{key} in {option.variable}", key, value)
            for key, value in values.items()
        ]
    return [_EnvironmentValue(option.variable, key, value) for key, value in values.items()]


def _values_of_file(options: Sequence[Option]) -> list[_EnvironmentValue]:
    """Return the values that the file of ``TRIO_GOSSIP_CONFIG`` would give."""
    variable = CONFIG_OPTION.variable
    # ``read_options`` reads the same file, and logs its warnings.
    values = read_config_file(read_variable(CONFIG_OPTION), options, variable, warn=False)
    if values.pop("no_control", False):
        values["control"] = False
    settings = values.pop("changes", {})
    values |= settings
    return [
        _EnvironmentValue(f"{key} in the file of {variable}", key, value)
        for key, value in values.items()
    ]


def _comparable(key: str, value: Any) -> object:
    """Return a value in a form that does not depend on the type in which a program gave it."""
    if isinstance(value, bytes | os.PathLike):
        return os.fsdecode(value)  # pyright: ignore[reportUnknownArgumentType] - any path
    # A keyring object is recognized by a method, since its class is imported only for encryption.
    if key == "keyring" and hasattr(value, "snapshot"):
        return value.list()
    if isinstance(value, Address):
        return str(value)
    if isinstance(value, list | tuple | set | frozenset):
        items = [str(item) for item in cast("Iterable[object]", value)]
        if key in ("join", "quorum"):  # the order does not matter, and one item may hold several
            return set(split_seeds(" ".join(items)))
        return items
    return value


def _suggestions() -> dict[str, str]:
    """Return what to suggest for each word after the prefix."""
    # A later source overrides an earlier one.
    suggestions = {name: f"{PREFIX}SET={name}=VALUE" for name in SETTINGS}
    suggestions |= {name.removeprefix(PREFIX).lower(): name for name in OTHER_VARIABLES}
    return suggestions | spellings(OPTIONS, lambda option: option.variable)


def describe_unknown_variables() -> list[str]:
    """Return a line for each variable that only looks like one of ours, without its value."""
    suggestions = _suggestions()
    return [
        visible(f"unknown variable {name}{hint(rest, suggestions)}")
        for name, rest in sorted(unknown_variables().items())
    ]


def key_variables() -> list[str]:
    """Return the variables that are meant to give keys or certificates, even if empty or misspelt.

    An unknown variable counts if its name has the word KEY, or one of those is the nearest to it.
    """
    names = [name for name in _KEY_VARIABLES if name in os.environ]
    for name, rest in sorted(unknown_variables().items()):
        if "key" in rest.lower() or nearest(rest, _suggestions()) in _KEY_VARIABLES:
            names.append(name)
    return names
