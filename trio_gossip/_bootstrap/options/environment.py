"""Options from environment variables, and from the file that ``TRIO_GOSSIP_CONFIG`` names."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Any, Final, cast

from trio_gossip._bootstrap.options.option import PREFIX, hint, spellings
from trio_gossip._bootstrap.options.settings import SETTINGS
from trio_gossip._bootstrap.options.table import BY_NAME, OPTIONS
from trio_gossip._model.addresses import Address, split_seeds
from trio_gossip._model.errors import ConfigError
from trio_gossip._process.fork import loading
from trio_gossip._util.text import in_one_line, visible
from trio_gossip._util.variables import checked_variable, unquoted

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from trio_gossip._bootstrap.options.option import Option

OTHER_VARIABLES: Final = (f"{PREFIX}HTTP_TOKEN", f"{PREFIX}ASKER", f"{PREFIX}QUESTION")
"""The variables that are not options: the web server's token, and those that the agent sets."""

_CONFIG: Final = BY_NAME["config"]
_KNOWN: Final = {*OTHER_VARIABLES, *(each.variable for each in OPTIONS)}
_OURS: Final = re.compile(r"\W*trio[_-]?gossip[_-](.*)", re.IGNORECASE | re.DOTALL)
_KEY: Final = re.compile(r"(?<![\w+/])(?:[\w+/]{43}|[\w+/]{32}|[\w+/]{22})(?![\w+/])")
"""A key of 32, 24 or 16 bytes in base64, without its padding."""

_SERVICE_LINK: Final = re.compile(
    r"(\w+_)?(SERVICE_(HOST|PORT(_\w+)?)=|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?=|PORT=(tcp|udp|sctp)://)"
)
"""The variables that Kubernetes sets for a service whose name starts with ``trio-gossip``."""


def read_options(given: Mapping[str, Any], options: Sequence[Option] = OPTIONS) -> dict[str, Any]:
    """Return the values of ``options`` by their ``key``, from every source.

    ``given`` overrides the variables, which override the file. A variable that is overridden may be
    invalid. Settings are merged individually, under the key ``"changes"``.

    Raises:
        ConfigError: A variable or the file is invalid. The message has a line for each error.
    """
    overridden = given.keys() - {"changes"}
    variables = _read_variables([each for each in options if each.key not in overridden])
    source = "--config" if "config_file" in given else _CONFIG.variable
    in_file = _read_file({**variables, **given}.get("config_file"), options, source)
    sources = (in_file, variables, given)
    found = {key: value for each in sources for key, value in each.items()}
    found["changes"] = BY_NAME["set"].merge(each.get("changes", {}) for each in sources)
    found.pop("config_file", None)
    if found.pop("no_control", False) and ("no_control" in given or "control" not in given):
        found["control"] = False
    return found


def _read_file(path: str | None, options: Sequence[Option], source: str) -> dict[str, Any]:
    if path is None:
        return {}
    with loading:
        from trio_gossip._bootstrap.options.file import read_file  # loads tomllib

    return read_file(path, options, source)


def _read_variables(options: Sequence[Option]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for option in options:
        if (value := read_variable(option)) is not None:
            if option.key in found:
                both = " or ".join(each.variable for each in options if each.key == option.key)
                raise ConfigError(f"set either {both}, not both")
            found[option.key] = value
        elif option.is_secret and option.variable in os.environ and option.key not in found:
            # A secret that a deployment fails to fill in must not turn encryption off.
            raise ConfigError(f"{option.variable} is empty; give it a key, or unset it")
    return found


def read_variable(option: Option) -> Any:
    """Return the value of an option's variable, or None if it is unset or empty.

    Raises:
        ConfigError: The value is invalid.
    """
    try:
        text = checked_variable(option.variable, option.placeholder, has_hashes=option.has_hashes)
        values = [option.parse(each) for each in option.split(text) if unquoted(text)]
    except ValueError as error:
        raise ConfigError(in_one_line(f"{option.variable}: {error}")) from None
    return option.merge(values) if values else None


def describe_overruled_variables(
    given: Mapping[str, Any], options: Sequence[Option] = OPTIONS
) -> list[str]:
    """Return a line for each variable whose value differs from the one in ``given``.

    The entries of the file that a variable names count too. No line has a value, because any
    variable may hold a misplaced secret.

    Args:
        given: The values of the arguments by ``key``, with the settings among them.
        options: The options whose variables count.
    """
    if given.get("no_control"):
        given = {**given, "control": False}
    wishes = [
        (f"{key} in {option.variable}" if option.key == "changes" else option.variable, key, value)
        for option in options
        for key, value in _wishes(option).items()
    ]
    if "config_file" not in given:
        in_variables = {key for _, key, _ in wishes}
        wishes += [
            (f"{key} in the file of {_CONFIG.variable}", key, value)
            for key, value in _wishes_of_file(options).items()
            if key not in in_variables
        ]
    return [
        f"{what} is ignored, because an argument gives a different value"
        for what, key, value in wishes
        if key in given and _comparable(key, value) != _comparable(key, given[key])
    ]


def _wishes_of_file(options: Sequence[Option]) -> dict[str, Any]:
    """Return the values that the file of ``TRIO_GOSSIP_CONFIG`` would give, by ``key``."""
    found = _read_file(read_variable(_CONFIG), options, _CONFIG.variable)
    if found.pop("no_control", False):
        found["control"] = False
    found |= found.pop("changes", {})
    return found


def _wishes(option: Option) -> dict[str, Any]:
    """Return the values that an option's variable would give, by ``key``."""
    try:
        value = read_variable(option)
    except ConfigError as error:
        return {option.key: error}  # which differs from every argument
    if option.key == "no_control" and value:
        return {"control": False}
    if value is None:
        return {}
    return dict(value) if option.key == "changes" else {option.key: value}


def _comparable(key: str, value: Any) -> object:
    """Return a value in a form that does not depend on the type in which a program gave it."""
    if isinstance(value, bytes | os.PathLike):
        return os.fsdecode(value)  # pyright: ignore[reportUnknownArgumentType] - any path
    if key == "keyring" and hasattr(value, "snapshot"):
        return value.list()
    if isinstance(value, Address):
        return str(value)
    if isinstance(value, list | tuple | set | frozenset):
        items = [str(each) for each in cast("Iterable[object]", value)]
        return set(split_seeds(" ".join(items))) if key == "join" else items
    return value


def describe_unknown_variables() -> list[str]:
    """Return a line for each variable that only looks like one of ours, without its value."""
    known = {name: f"{PREFIX}SET={name}=VALUE" for name in SETTINGS}
    known |= {name.removeprefix(PREFIX).lower(): name for name in OTHER_VARIABLES}
    known |= spellings(OPTIONS, lambda option: option.variable)
    return [
        visible(f"unknown variable {name}{hint(rest, known)}")
        for name, rest in sorted(_unknown_variables().items())
    ]


def _unknown_variables() -> dict[str, str]:
    """Return the name of each unknown variable, with the part that follows the prefix."""
    return {
        name: ours[1]
        for name, value in os.environ.items()
        if name not in _KNOWN and (ours := _OURS.match(name))
        if not _SERVICE_LINK.match(f"{ours[1]}={value}")
    }


def environment_without_keys() -> dict[str, str]:
    """Return the environment for a child process, without the variables that hold keys.

    These include a copy under another name, and an unknown variable that may be a misspelling.
    """
    secrets = [os.environ.get(each.variable, "") for each in OPTIONS if each.is_secret]
    keys = _KEY.findall(" ".join(secrets))
    misspelt = {name for name in _unknown_variables() if _KEY.search(os.environ[name])}
    withheld = {*misspelt, *(each.variable for each in OPTIONS if each.is_secret)}
    return {
        name: value
        for name, value in os.environ.items()
        if name not in withheld and not any(key in value for key in keys)
    }
