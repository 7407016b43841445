"""A run as data: :class:`Scenario`, checked when built, saved and loaded as JSON."""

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
"""Of the files; others are refused."""

NODES_MAX: Final = 10_000
"""Members that a scenario may begin with."""

STEPS_MAX: Final = 10_000
"""Steps of a scenario."""

SECONDS_LONGEST: Final = 1e6
"""Longest of a scenario's two durations: eleven days."""

FILE_BYTES_MAX: Final = 16 * 1024 * 1024
"""Longest file that is read as a scenario; a longer one is refused."""

SEED_END: Final = 2**64
"""Seeds are below it, as on the command line; and settings, so that they fit a line."""

PROFILES: Final = ("lan", "fast", "safe", "wan", "local")
"""Presets of :class:`~trio_gossip.Config` by name."""

REST_SECONDS: Final = 20.0
"""For which a cluster that has settled is watched further."""

AUTOMATIC: Final = -1.0
"""Calm seconds that stand for as many as are needed."""

_SETTABLE: Final = frozenset(
    field.name for field in attrs.fields(Config) if str(field.type) in ("int", "float", "bool")
)

_WORDS: Final = ("exchange", "detector", "wire")
"""Settings that are words, and that a scenario may change."""


class ScenarioError(GossipError, ValueError):
    """A scenario that cannot be played; the message is one line and names the step.

    State: no scenario was made.
    """


@attrs.frozen(kw_only=True, slots=False)
class Scenario:
    """Everything that decides a run, beside the version of this library.

    Attributes:
        seed: of all randomness; from 0 to 2^64 - 1.
        nodes: members at the start: ``n00``, ``n01``...
        seconds: for how long steps may happen, after the cluster has formed.
        calm: seconds without any fault after that; by default :meth:`calm_needed`.
        profile: ``lan``, ``fast``, ``safe``, ``wan`` or ``local``.
        config: changes of the profile; numbers, truth values, ``exchange``, ``detector`` and
            ``wire`` only.
        links: what all links do until the calm.
        sealed: True for a cluster whose packets and streams are encrypted.
        steps: in the order of their times.
        about: for people: what it shows, or what went wrong.

    Raises:
        ScenarioError: it cannot be played.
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
            if needed > SECONDS_LONGEST:
                raise ScenarioError(f"config: a calm of {needed:g} s would be needed, too long")
            object.__setattr__(self, "calm", needed)

    # -- what follows from it -----------------------------------------------------------

    @cached_property
    def names(self) -> tuple[str, ...]:
        """The members at the start, in order."""
        return tuple(f"n{number:02}" for number in range(self.nodes))

    @property
    def is_gentle(self) -> bool:
        """True when nothing in it excuses a detector that errs."""
        return all(KINDS[step.kind].is_mild for step in self.steps)

    def config_of(self, name: str) -> Config:
        """The settings of a member."""
        preset = getattr(Config, self.profile)
        config: Config = preset(name=name, **self.config)
        return config

    def excuse_seconds(self) -> float:
        """How long after a grave fault the detector may still err: what was suspected before
        goes on to its end, a probe may be stretched, and the news takes a moment.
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
        """Seconds after which a cluster agrees again, unless parts of it lost each other: everybody
        finds out alone who is gone, or exchanges tables with two random members. And some seconds
        more, in which it has to stay so and to fall silent.
        """
        return round(settle_seconds(self.config_of("n00"), self._most_members()) + REST_SECONDS, 3)

    def patience(self) -> float:
        """Seconds for which a cluster that does not agree after its calm is watched further: parts
        that lost each other are for chance to bring together.
        """
        config = self.config_of("n00")
        return heal_seconds(config) + settle_seconds(config, self._most_members())

    def _most_members(self) -> int:
        """Members that it has at most, with those of storms."""
        storms = (step.amount for step in self.steps if step.kind == "join-storm")
        return self.nodes + int(sum(storms))

    # -- as a file ----------------------------------------------------------------------

    def to_json(self) -> str:
        """As text; what is left at its default is left out."""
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
        """Read what :meth:`to_json` wrote.

        Raises:
            ScenarioError: it is no scenario, or one that cannot be played.
        """
        try:
            document: object = json.loads(text, object_pairs_hook=_without_twice)
        except ScenarioError:
            raise
        except (ValueError, RecursionError) as error:
            raise ScenarioError(f"not JSON: {error}") from None
        if not isinstance(document, dict) or "scenario" not in document:
            raise ScenarioError('not a scenario: it has no "scenario"')
        values = cast("dict[str, Any]", document)
        version = values.pop("scenario")
        if type(version) is not int or version != FORMAT:
            text = f"a scenario of format {shown(version)}; this version reads {FORMAT}"
            raise ScenarioError(text)
        values = _arguments(cls, "the scenario", values)
        if "links" in values:
            values["links"] = _links(values["links"])
        if "steps" in values:
            steps = enumerate(_items("steps", values["steps"]), 1)
            values["steps"] = tuple(_step(f"step {number}", item) for number, item in steps)
        return cls(**values)

    def save(self, path: str | PathLike[str]) -> None:
        """Write it to a file."""
        Path(path).write_text(self.to_json())

    @classmethod
    def load(cls, path: str | PathLike[str]) -> Scenario:
        """Read it from a file.

        Raises:
            ScenarioError: the file cannot be read, or holds no scenario that can be played.
        """
        try:
            return cls.from_json(_content(Path(path)))
        except OSError as error:
            raise ScenarioError(f"{path}: {error.strerror}") from None
        except ValueError as error:  # also a path that cannot be
            raise ScenarioError(f"{path}: {error}") from None


# -- reading: what JSON says becomes what Python would have been given ----------------------


def _content(path: Path) -> bytes:
    """All of a file. A device may have no end, and a pipe may never begin: neither is opened."""
    if not stat.S_ISREG(path.stat().st_mode):
        raise ScenarioError("not a regular file, but a directory, a device or a pipe")
    with path.open("rb") as file:
        text = file.read(FILE_BYTES_MAX + 1)  # its size may be a lie, as of files in /proc
    if len(text) > FILE_BYTES_MAX:
        raise ScenarioError(f"larger than {FILE_BYTES_MAX} bytes")
    return text


def _without_twice(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """An object of a file; which of two values was meant, nobody can know."""
    values: dict[str, Any] = {}
    for key, value in pairs:
        if key in values:
            raise ScenarioError(f"{shown(key)} comes twice in one object")
        values[key] = value
    return values


def _arguments(made: type[attrs.AttrsInstance], where: str, value: Any) -> dict[str, Any]:
    """An object that has the arguments of a class, whatever they are."""
    _must(isinstance(value, dict), where, "an object", value)
    fields = attrs.fields_dict(made)
    for name in value:
        if name not in fields:
            raise ScenarioError(f"{where}: nobody knows what {shown(name)} means")
    for name, field in fields.items():
        if field.default is attrs.NOTHING and name not in value:
            raise ScenarioError(f"{where}: it has no {name}")
    return dict(value)


def _items(name: str, value: Any) -> tuple[Any, ...]:
    _must(isinstance(value, list), name, "a list", value)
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


# -- checking: any value may have any type --------------------------------------------------


def _must(can_be: bool, name: str, what: str, value: object) -> None:
    if not can_be:
        raise ScenarioError(f"{name} must be {what}, not {shown(value)}")


def _must_be_text(name: str, value: Any) -> None:
    _must(isinstance(value, str), name, "text", value)
    try:
        value.encode()
    except UnicodeEncodeError:  # half of a pair of surrogates: it could never be printed
        raise ScenarioError(f"{name} holds what is no character: {shown(value)}") from None


def _check(it: Any) -> None:
    """Refuse a scenario that cannot be played."""
    _must(type(it.seed) is int, "seed", "a whole number", it.seed)
    _must(0 <= it.seed < SEED_END, "seed", "from 0 to 2^64 - 1", it.seed)
    is_count = type(it.nodes) is int and 1 <= it.nodes <= NODES_MAX
    _must(is_count, "nodes", f"from 1 to {NODES_MAX}", it.nodes)
    for name in ("seconds", "calm"):
        value = getattr(it, name)
        _must(is_number(value), name, "a number", value)
        is_automatic = name == "calm" and value == AUTOMATIC
        is_duration = is_automatic or 0.0 <= value <= SECONDS_LONGEST
        _must(is_duration, name, f"from 0 to {SECONDS_LONGEST:g}", value)
    _must(type(it.sealed) is bool, "sealed", "true or false", it.sealed)
    _must(isinstance(it.links, LinkFaults), "links", "LinkFaults", it.links)
    _must_be_text("about", it.about)
    _must_be_text("profile", it.profile)
    _must(it.profile in PROFILES, "profile", f"one of {', '.join(PROFILES)}", it.profile)
    _must(isinstance(it.config, Mapping), "config", "a mapping", it.config)
    for name, value in it.config.items():
        _check_setting(name, value)
    try:
        it.config_of("n00")
    except ConfigError as error:
        raise ScenarioError(f"config: {error}") from None
    _must(isinstance(it.steps, tuple), "steps", "a tuple", it.steps)
    if len(it.steps) > STEPS_MAX:
        raise ScenarioError(f"{len(it.steps)} steps, at most {STEPS_MAX} are allowed")
    names = frozenset(it.names)
    before = 0.0
    for number, step in enumerate(it.steps, 1):
        _check_step(f"step {number}", step, names, before, it.seconds)
        before = step.at


def _check_setting(name: Any, value: Any) -> None:
    """Which of the words are allowed, the config knows."""
    if name in _WORDS and isinstance(value, str):
        return
    if name not in _SETTABLE:
        raise ScenarioError(f"config: {shown(name)} is no setting that a scenario can change")
    if type(value) is not bool:
        is_small = is_finite(value) and abs(value) < SEED_END
        _must(is_small, f"config: {name}", "a number below 2^64", value)


def _check_step(
    where: str, step: Any, names: frozenset[str], earliest: float, latest: float
) -> None:
    _must(isinstance(step, Step), where, "a Step", step)
    for name in ("at", "amount", "seconds"):
        value = getattr(step, name)
        _must(is_number(value), f"{where}: {name}", "a number", value)
    _must(isinstance(step.names, tuple), f"{where}: names", "a tuple", step.names)
    for each in step.names:
        _must_be_text(f"{where}: names", each)
    _must_be_text(f"{where}: kind", step.kind)
    kind = KINDS.get(step.kind)
    if kind is None:
        raise ScenarioError(f"{where}: there is no such kind of step: {shown(step.kind)}")
    where = f"{where} ({step.kind} at {shown(step.at)} s)"
    if not 0.0 <= step.at <= latest:
        raise ScenarioError(f"{where}: not within the {latest:g} s of faults")
    if step.at < earliest:
        raise ScenarioError(f"{where}: comes before the step above it")
    for name in step.names:
        if name not in names:
            text = f"there is no member {shown(name)} among the {len(names)}"
            raise ScenarioError(f"{where}: {text}")
    fault = kind.fault_of(step)
    if fault is not None:
        raise ScenarioError(f"{where}: {fault}")
