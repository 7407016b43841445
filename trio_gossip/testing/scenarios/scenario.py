""":class:`Scenario`, a simulated run as data: validated on construction, and stored as JSON."""

from __future__ import annotations

import json
import stat
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

import attrs

from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import ConfigError, GossipError
from trio_gossip.engine._queue.pace import suspicion_minimum
from trio_gossip.testing.checkers.expected import (
    attempt_seconds,
    graded_longest,
    heal_seconds,
    settle_seconds,
)
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.step import Step
from trio_gossip.testing.simulation.arguments import is_finite, is_number, shown
from trio_gossip.testing.simulation.links import LinkFaults

if TYPE_CHECKING:
    from os import PathLike

FORMAT: Final = 1
"""Version of the file format. Files of any other version are rejected."""

NODES_MAX: Final = 10_000
"""Maximum number of members at the start of a scenario."""

STEPS_MAX: Final = 10_000
"""Maximum number of steps in a scenario."""

SECONDS_MAX: Final = 1e6
"""Maximum of a scenario's ``seconds`` and of its ``calm``: about eleven days."""

FILE_BYTES_MAX: Final = 16 * 1024 * 1024
"""Maximum size of a scenario file. Larger files are rejected."""

SEED_END: Final = 2**64
"""Exclusive upper bound of seeds, as on the command line. It also bounds numeric settings, so that
they fit on one line.
"""

PROFILES: Final = ("lan", "fast", "safe", "wan", "local")
"""Names of the presets of :class:`~trio_gossip.Config`."""

REST_SECONDS: Final = 20.0
"""Time for which a cluster is still observed after it has converged."""

AUTOMATIC: Final = -1.0
"""The value of ``calm`` that stands for :meth:`Scenario.calm_needed`."""

_SETTABLE: Final = frozenset(
    field.name for field in attrs.fields(Config) if str(field.type) in ("int", "float", "bool")
)

_STRING_SETTINGS: Final = ("exchange", "detector", "wire")
"""The string-valued settings that a scenario may override."""


class ScenarioError(GossipError, ValueError):
    """An invalid scenario. The message is a single line, and names the offending step or field.

    State: no scenario was created.
    """


@attrs.frozen(kw_only=True, slots=False)
class Scenario:
    """Everything that determines a simulated run, apart from the version of this library.

    Attributes:
        seed: The seed of all randomness, from 0 to 2^64 - 1.
        nodes: The number of members at the start, named ``n00``, ``n01`` and so on.
        seconds: The length of the fault phase, which starts once the cluster has formed. All steps
            happen within it.
        calm: The length in seconds of the fault-free phase that follows. Defaults to
            :meth:`calm_needed`.
        profile: The configuration preset: ``lan``, ``fast``, ``safe``, ``wan`` or ``local``.
        config: Overrides for the preset. Only numeric and boolean settings, ``exchange``,
            ``detector`` and ``wire`` are allowed.
        links: The faults of all links until the fault-free phase begins.
        sealed: True to encrypt the cluster's packets and streams.
        steps: The steps, sorted by start time.
        about: A free-form description, such as what the scenario demonstrates or what went wrong.

    Raises:
        ScenarioError: The scenario is invalid.
    """

    seed: int
    nodes: int = 5
    seconds: float = 30.0
    calm: float = AUTOMATIC
    profile: str = "lan"
    config: Mapping[str, bool | int | float | str] = attrs.field(
        factory=dict[str, "bool | int | float | str"]
    )
    links: LinkFaults = attrs.field(factory=LinkFaults)
    sealed: bool = False
    steps: tuple[Step, ...] = ()
    about: str = ""

    def __attrs_post_init__(self) -> None:
        _check(self)
        if self.calm == AUTOMATIC:
            needed = self.calm_needed()
            if needed > SECONDS_MAX:
                raise ScenarioError(
                    f"config: these settings need a calm of {needed:g} s, which is too long"
                )
            object.__setattr__(self, "calm", needed)

    # -- derived values -----------------------------------------------------------------

    @cached_property
    def names(self) -> tuple[str, ...]:
        """Return the names of the initial members, in order."""
        return tuple(f"n{number:02}" for number in range(self.nodes))

    def config_of(self, name: str) -> Config:
        """Return the configuration of the member ``name``."""
        preset = getattr(Config, self.profile)
        config: Config = preset(name=name, **self.config)
        return config

    def excuse_seconds(self) -> float:
        """Return the seconds after a severe fault for which false positives are still excused.

        Suspicions that began earlier run to their end, an unhealthy member's probe may be
        stretched, and the resulting updates need time to spread.
        """
        config = self.config_of("n00")
        if config.detector == "evidence":
            return graded_longest(config) + config.quiet + 4 * attempt_seconds(config)
        longest = (
            suspicion_minimum(config.suspicion_mult, self._most_members(), config.probe_interval)
            * config.suspicion_max_timeout_mult
        )
        return longest + (config.awareness_max + 4) * config.probe_interval

    def calm_needed(self) -> float:
        """Return the seconds that the cluster needs to converge after the faults, unless it is
        split.

        This is long enough for each member to detect every failure unaided, or to exchange tables
        with two random members. It includes 20 more seconds, in which the cluster must stay
        converged.
        """
        return round(settle_seconds(self.config_of("n00"), self._most_members()) + REST_SECONDS, 3)

    def patience(self) -> float:
        """Return the extra seconds to wait for a cluster that has not converged by the end of
        ``calm``.

        The sides of a split cluster find each other only through randomly timed retries.
        """
        config = self.config_of("n00")
        return heal_seconds(config) + settle_seconds(config, self._most_members())

    def _most_members(self) -> int:
        """Return the maximum number of members, including the newcomers of join storms."""
        storms = (step.amount for step in self.steps if step.kind == "join-storm")
        return self.nodes + int(sum(storms))

    # -- serialization ------------------------------------------------------------------

    def to_json(self) -> str:
        """Return the scenario as JSON. Link faults and ``sealed`` are omitted where they are
        defaults.
        """
        document = {
            "scenario": FORMAT,
            "about": self.about,
            "seed": self.seed,
            "nodes": self.nodes,
            "seconds": self.seconds,
            "calm": self.calm,
            "profile": self.profile,
            "config": dict(self.config),
            "links": attrs.asdict(self.links, filter=lambda field, value: value != field.default),
        }
        if self.sealed:
            document["sealed"] = True
        head = json.dumps(document, indent=1)[:-2]
        steps = ",\n  ".join(json.dumps(attrs.asdict(step)) for step in self.steps)
        return f'{head},\n "steps": [\n  {steps}\n ]\n}}\n'

    @classmethod
    def from_json(cls, text: str | bytes) -> Scenario:
        """Parse a scenario in the format of :meth:`to_json`.

        Raises:
            ScenarioError: The text is not a valid scenario.
        """
        try:
            document: object = json.loads(text, object_pairs_hook=_without_duplicates)
        except ScenarioError:
            raise
        except (ValueError, RecursionError) as error:
            raise ScenarioError(f"not JSON: {error}") from None
        if not isinstance(document, dict) or "scenario" not in document:
            raise ScenarioError('not a scenario: the "scenario" field is missing')
        values = cast("dict[str, Any]", document)
        version = values.pop("scenario")
        if type(version) is not int or version != FORMAT:
            text = f"unsupported scenario format {shown(version)}; this version reads {FORMAT}"
            raise ScenarioError(text)
        values = _arguments(cls, "the scenario", values)
        if "links" in values:
            values["links"] = _links(values["links"])
        if "steps" in values:
            steps = enumerate(_items("steps", values["steps"]), 1)
            values["steps"] = tuple(_step(f"step {number}", item) for number, item in steps)
        return cls(**values)

    def save(self, path: str | PathLike[str]) -> None:
        """Write the scenario to a JSON file."""
        Path(path).write_text(self.to_json())

    @classmethod
    def load(cls, path: str | PathLike[str]) -> Scenario:
        """Read a scenario from a JSON file.

        Raises:
            ScenarioError: The file cannot be read, or does not contain a valid scenario.
        """
        try:
            return cls.from_json(_content(Path(path)))
        except OSError as error:
            raise ScenarioError(f"{path}: {error.strerror}") from None
        except ValueError as error:  # includes invalid paths
            raise ScenarioError(f"{path}: {error}") from None


# -- parsing: convert JSON values to constructor arguments ----------------------------------


def _content(path: Path) -> bytes:
    """Read a regular file. A device may be endless and a pipe may block, so neither is opened."""
    if not stat.S_ISREG(path.stat().st_mode):
        raise ScenarioError("not a regular file (it is a directory, a device or a pipe)")
    with path.open("rb") as file:
        text = file.read(FILE_BYTES_MAX + 1)  # the reported size can be wrong, as in /proc
    if len(text) > FILE_BYTES_MAX:
        raise ScenarioError(f"larger than {FILE_BYTES_MAX} bytes")
    return text


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object, and reject duplicate keys because they are ambiguous."""
    values: dict[str, Any] = {}
    for key, value in pairs:
        if key in values:
            raise ScenarioError(f"duplicate key {shown(key)} in a JSON object")
        values[key] = value
    return values


def _arguments(made: type[attrs.AttrsInstance], where: str, value: Any) -> dict[str, Any]:
    """Check that a JSON object's keys match the fields of ``made``. The values are not checked."""
    _require(isinstance(value, dict), where, "an object", value)
    fields = attrs.fields_dict(made)
    for name in value:
        if name not in fields:
            raise ScenarioError(f"{where}: unknown field {shown(name)}")
    for name, field in fields.items():
        if field.default is attrs.NOTHING and name not in value:
            raise ScenarioError(f"{where}: missing field {name!r}")
    return dict(value)


def _items(name: str, value: Any) -> tuple[Any, ...]:
    _require(isinstance(value, list), name, "a list", value)
    return tuple(value)


def _links(value: object) -> LinkFaults:
    values = _arguments(LinkFaults, "links", value)
    if "latency" in values:
        values["latency"] = _items("links: latency", values["latency"])
    try:
        return LinkFaults(**values)
    except ValueError as error:
        raise ScenarioError(f"links: {error}") from None


def _step(where: str, value: object) -> Step:
    values = _arguments(Step, where, value)
    if "names" in values:
        values["names"] = _items(f"{where}: names", values["names"])
    return Step(**values)


# -- validation: any value may have any type ------------------------------------------------


def _require(is_valid: bool, name: str, what: str, value: object) -> None:
    if not is_valid:
        raise ScenarioError(f"{name} must be {what}, not {shown(value)}")


def _require_text(name: str, value: Any) -> None:
    _require(isinstance(value, str), name, "text", value)
    try:
        value.encode()
    except UnicodeEncodeError:  # a lone surrogate, which could never be printed
        raise ScenarioError(f"{name} is not valid Unicode: {shown(value)}") from None


def _check(scenario: Any) -> None:
    """Raise :class:`ScenarioError` if a scenario is invalid."""
    _require(type(scenario.seed) is int, "seed", "a whole number", scenario.seed)
    _require(0 <= scenario.seed < SEED_END, "seed", "from 0 to 2^64 - 1", scenario.seed)
    is_count = type(scenario.nodes) is int and 1 <= scenario.nodes <= NODES_MAX
    _require(is_count, "nodes", f"from 1 to {NODES_MAX}", scenario.nodes)
    for name in ("seconds", "calm"):
        value = getattr(scenario, name)
        _require(is_number(value), name, "a number", value)
        is_automatic = name == "calm" and value == AUTOMATIC
        is_duration = is_automatic or 0.0 <= value <= SECONDS_MAX
        _require(is_duration, name, f"from 0 to {SECONDS_MAX:g}", value)
    _require(type(scenario.sealed) is bool, "sealed", "true or false", scenario.sealed)
    _require(isinstance(scenario.links, LinkFaults), "links", "LinkFaults", scenario.links)
    _require_text("about", scenario.about)
    _require_text("profile", scenario.profile)
    _require(
        scenario.profile in PROFILES, "profile", f"one of {', '.join(PROFILES)}", scenario.profile
    )
    _require(isinstance(scenario.config, Mapping), "config", "a mapping", scenario.config)
    for name, value in scenario.config.items():
        _check_setting(name, value)
    try:
        scenario.config_of("n00")
    except ConfigError as error:
        raise ScenarioError(f"config: {error}") from None
    _require(isinstance(scenario.steps, tuple), "steps", "a tuple", scenario.steps)
    if len(scenario.steps) > STEPS_MAX:
        raise ScenarioError(f"{len(scenario.steps)} steps, at most {STEPS_MAX} are allowed")
    names = frozenset(scenario.names)
    before = 0.0
    for number, step in enumerate(scenario.steps, 1):
        _check_step(f"step {number}", step, names, before, scenario.seconds)
        before = step.at


def _check_setting(name: Any, value: Any) -> None:
    """Validate one override. The values of string settings are left for ``Config`` to validate."""
    if name in _STRING_SETTINGS and isinstance(value, str):
        return
    if name not in _SETTABLE:
        raise ScenarioError(f"config: {shown(name)} is not a setting that a scenario can change")
    if type(value) is not bool:
        is_small = is_finite(value) and abs(value) < SEED_END
        _require(is_small, f"config: {name}", "a number below 2^64", value)


def _check_step(
    where: str, step: Any, names: frozenset[str], earliest: float, latest: float
) -> None:
    _require(isinstance(step, Step), where, "a Step", step)
    for name in ("at", "amount", "seconds"):
        value = getattr(step, name)
        _require(is_number(value), f"{where}: {name}", "a number", value)
    _require(isinstance(step.names, tuple), f"{where}: names", "a tuple", step.names)
    for member in step.names:
        _require_text(f"{where}: names", member)
    _require_text(f"{where}: kind", step.kind)
    kind = KINDS.get(step.kind)
    if kind is None:
        raise ScenarioError(f"{where}: unknown kind of step: {shown(step.kind)}")
    where = f"{where} ({step.kind} at {shown(step.at)} s)"
    if not 0.0 <= step.at <= latest:
        raise ScenarioError(f"{where}: must start within the {latest:g} s of the fault phase")
    if step.at < earliest:
        raise ScenarioError(f"{where}: starts before the previous step; sort the steps by time")
    for name in step.names:
        if name not in names:
            text = f"no member {shown(name)} in this cluster of {len(names)}"
            raise ScenarioError(f"{where}: {text}")
    fault = kind.fault_of(step)
    if fault is not None:
        raise ScenarioError(f"{where}: {fault}")
