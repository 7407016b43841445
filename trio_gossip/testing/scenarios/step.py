"""The steps of a scenario, and the :class:`ScenarioStage` (the simulated cluster) they act on."""

from __future__ import annotations

import random
from collections import deque
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import attrs

from trio_gossip._model.members import MemberState
from trio_gossip.testing.simulation.observers import Observer
from trio_gossip.testing.simulation.simulation import WALL_CLOCK, address_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.config.settings import Config
    from trio_gossip.testing.simulation.links import LinkFaults, Links
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.simulation import Simulation

Undo: TypeAlias = "Callable[[], None]"
"""A function that ends the effect of a step."""

PACKETS_REMEMBERED: Final = 2048
"""Number of recent packets that are kept for hostile steps to replay or corrupt."""

JOIN_SEEDS: Final = 2
"""Number of seeds that a starting member tries to join."""

JOIN_RETRY_SECONDS: Final = 15.0
"""Delay after which a member whose joins have all failed tries other seeds."""

PRESENT_MIN: Final = 3
"""Minimum number of members that single-member steps leave running, so that a cluster remains."""

RELAYS_MIN: Final = 2
"""Minimum number of members that can relay around a cut link. With only one, a burst of losses on a
single link would be a partition.
"""

STORM_SECONDS: Final = 1.0
"""Time window within which the joins of a join storm, or the crashes of a mass restart, happen."""


class SkipStep(Exception):  # noqa: N818 - an answer, not an error
    """Signal that a step cannot be applied now, because its member is down or faults have piled up.

    It is raised before anything has changed. This keeps a scenario playable when the shrinker
    removes steps. The message is written to the trace, so rewording it changes the digests of runs.
    """


@attrs.frozen(kw_only=True)
class Step:
    """A fault or an application action that a scenario applies to the cluster.

    Attributes:
        at: The start time, in seconds after the cluster has formed.
        kind: The kind of step, a key of :data:`~trio_gossip.testing.scenarios.kinds.KINDS`.
        names: The members that the step applies to.
        amount: The magnitude of the step. Each kind defines its meaning.
        seconds: The duration, or 0.0 for a step that is applied instantly and not undone.
    """

    at: float
    kind: str
    names: tuple[str, ...] = ()
    amount: float = 0.0
    seconds: float = 0.0

    def __str__(self) -> str:
        words = [f"{self.at:8.3f}", self.kind, ",".join(self.names)]
        words += [f"amount={self.amount:g}"] if self.amount else []
        words += [f"for {self.seconds:.3f} s"] if self.seconds else []
        return " ".join(word for word in words if word)


class Recorder(Observer):
    """Recorder of recent packets as an eavesdropper sees them, for steps that replay or corrupt
    them.
    """

    def __init__(self, *, sealed: bool) -> None:
        self.packets: deque[tuple[bytes, Process, Address]] = deque(maxlen=PACKETS_REMEMBERED)
        self._sealed = sealed

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        """Record a plaintext packet, unless the cluster is encrypted and so never exposes it."""
        if not self._sealed:
            self.packets.append((data, process, address))

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        """Record an encrypted datagram as it appears on the link."""
        self.packets.append((data, process, address))


class ScenarioStage:
    """A simulation, together with the scenario's members and the state that its steps share.

    Attributes:
        names: The scenario's members, whether running or not.
        layers: The link faults that are in effect.
        config_of: A function that returns the configuration with which a member starts.
        addresses: The current or last address of each member.
        recorder: The recent packets of the run. Empty unless the scenario needs them.
        rotation: The key rotation in progress, or None.
    """

    def __init__(
        self,
        simulation: Simulation,
        names: tuple[str, ...],
        config_of: Callable[[str], Config],
    ) -> None:
        self.simulation = simulation
        self.names = names
        self.config_of = config_of
        self.layers = Layers(simulation.links)
        self.addresses: dict[str, Address] = {
            name: address_of(name, config_of(name).wire) for name in names
        }
        self.recorder = Recorder(sealed=simulation.sealing is not None)
        self.rotation: object = None
        self._turn_seconds: dict[Process, list[float]] = {}

    def rng(self, step: Step) -> random.Random:
        """Return the random generator for one step.

        The generator depends only on the step and the scenario's seed, so a step behaves the same
        when other steps are removed.
        """
        return random.Random(f"{self.simulation.seed} {step.kind} {step.at!r} {step.names}")

    # -- preconditions: what a kind may require of its members, or raise SkipStep -------

    def running(self, name: str) -> Process:
        """Require that a member is running, and return its process."""
        process = self.simulation.processes.get(name)
        if process is None:
            raise SkipStep(f"{name} is down")
        return process

    def is_present(self, name: str) -> bool:
        """Return whether a member is running, is not paused or slowed, and has not begun to
        leave.
        """
        process = self.simulation.processes.get(name)
        return process is not None and process.can_run and is_staying(process)

    def present(self, name: str) -> Process:
        """Require that a member :meth:`is_present`, and return its process."""
        process = self.running(name)
        if not self.is_present(name):
            raise SkipStep(f"{name} is busy or leaving")
        return process

    def present_and_known(self, name: str, other: str) -> None:
        """Require that ``name`` is present and considers ``other`` an active member."""
        member = self.present(name).engine.member(other)
        if member is None or not member.is_active:
            raise SkipStep(f"{name} does not know {other}")

    def may_crash(self, name: str) -> None:
        """Require that a member is running, and that the cluster can afford to lose it."""
        self.running(name)
        self.may_lose_one()

    def may_leave(self, name: str) -> None:
        """Require that a member is present, and that the cluster can afford to lose it."""
        self.present(name)
        self.may_lose_one()

    def may_lose_one(self) -> None:
        """Require that the cluster can lose one more member: at most about a third may be down.

        Newcomers are not counted. They leave when their step ends, which could leave two members
        that a cut link separates without an intermediary.
        """
        least = max(PRESENT_MIN, len(self.names) * 2 // 3)
        if self.simulation.links.cut_pairs:
            least = max(least, 2 + RELAYS_MIN)
        if len(self.lasting()) <= least:
            raise SkipStep("enough members are down")

    def staying(self) -> list[str]:
        """Return the sorted names of the members that are running and have not begun to leave."""
        return sorted(
            name for name, process in self.simulation.processes.items() if is_staying(process)
        )

    def lasting(self) -> list[str]:
        """Return the result of :meth:`staying` without the newcomers that steps have added."""
        return [name for name in self.staying() if name in self.names]

    def may_err(self, step: Step) -> bool:
        """Return whether all members are excused for the whole duration of ``step`` anyway."""
        return self.simulation.excuses.until >= self.simulation.now + step.seconds

    # -- starting and stopping processes -------------------------------------------------

    def kept_incarnation(self, name: str) -> int:
        """Return the first incarnation for a restart that exceeds all of the member's earlier
        ones.
        """
        simulation = self.simulation
        former = (grave for grave in simulation.graves if grave.name == name)
        highest = max((grave.engine.local.incarnation for grave in former), default=0)
        return max(WALL_CLOCK + int(simulation.now), highest + 1)

    def start(self, name: str, rng: random.Random, **options: Any) -> None:
        """Start a member that is down, and make it join the cluster."""
        simulation = self.simulation
        if name in simulation.processes:
            return  # another step has already restarted the member
        if self.addresses[name] in [process.address for process in simulation.processes.values()]:
            return  # another process has taken the address
        options.setdefault("incarnation", self.kept_incarnation(name))
        simulation.start(name, address=self.addresses[name], config=self.config_of(name), **options)
        self.join(name, rng)

    def join(self, name: str, rng: random.Random) -> None:
        """Make a process join through two running members of the scenario.

        If no other member is running, their last addresses are used. While the joins fail, the
        process retries with newly chosen seeds, as a real program would.
        """
        simulation = self.simulation
        process = simulation.processes[name]
        names = [other for other in self.names if other != name]
        candidates = [other for other in self.staying() if other in names] or names
        chosen = rng.sample(candidates, min(JOIN_SEEDS, len(candidates)))
        tokens = simulation.join(name, *(self.addresses[other] for other in chosen))

        def retry_if_failed() -> None:
            results = [process.results.get(token) for token in tokens]
            joined = any(result is not None and result.error is None for result in results)
            if not joined and process.running and is_staying(process):
                self.join(name, rng)

        simulation.at(JOIN_RETRY_SECONDS, retry_if_failed)

    def invite(self, step: Step, seed: str, mark: str, **changes: Any) -> Undo:
        """Start ``step.amount`` newcomers within one second, and make them join through one member.

        Args:
            step: The step that adds the newcomers. They leave when it ends.
            seed: The member to join through.
            mark: The prefix of the newcomers' names.
            changes: Overrides for the newcomers' configuration.
        """
        simulation = self.simulation
        rng = self.rng(step)
        names = [f"{mark}{int(step.at * 1000)}-{number}" for number in range(int(step.amount))]
        is_over = False

        def start_newcomer(name: str) -> None:
            if not is_over and name not in simulation.processes:
                config = attrs.evolve(self.config_of(name), **changes)
                self.addresses[name] = simulation.start(name, config=config).address
                simulation.join(name, self.addresses[seed])

        for name in names:
            simulation.at(
                min(STORM_SECONDS, step.seconds) * rng.random(), partial(start_newcomer, name)
            )

        def dismiss_all() -> None:
            nonlocal is_over
            is_over = True  # the faults may end before all newcomers have started
            for name in names:
                if name in simulation.processes:
                    self.dismiss(simulation.processes[name])

        return dismiss_all

    def dismiss(self, process: Process) -> None:
        """Make a newcomer leave, or crash it if it never joined and so has nobody to notify."""
        if process.running and is_staying(process):
            if len(process.active_names()) > 1:
                self.simulation.leave(process.name)
            else:
                self.simulation.crash(process.name)

    # -- cumulative faults --------------------------------------------------------------

    def slow_down(self, process: Process, turn_seconds: float) -> Undo:
        """Add ``turn_seconds`` to each turn of a process, and return a function that undoes
        this.
        """
        costs = self._turn_seconds.setdefault(process, [])

        def settle() -> None:
            if process.running:
                self.simulation.slow(process.name, sum(costs))

        def faster() -> None:
            costs.remove(turn_seconds)
            settle()

        costs.append(turn_seconds)
        settle()
        return faster


def is_staying(process: Process) -> bool:
    """Return whether a member has not begun to leave."""
    return process.engine.local.state is MemberState.ALIVE


class Layers:
    """Link faults that overlap in time, each as a layer that can be removed independently.

    Whenever a layer is added or removed, the links' faults are recomputed from the bottom up. So
    removing the last layer restores exactly the faults from before the first.
    """

    def __init__(self, links: Links) -> None:
        self._links = links
        self._base = links.faults
        self._layers: dict[int, tuple[tuple[str, str] | None, Mapping[str, Any]]] = {}
        self._numbers = count()

    def add(self, pair: tuple[str, str] | None = None, /, **changes: Any) -> Undo:
        """Add a layer of faults, and return a function that removes it.

        Args:
            pair: The source and target of one direction of one link, or None for all links.
            changes: Fields of :class:`LinkFaults`.
        """
        number = next(self._numbers)
        self._layers[number] = pair, changes
        self._recompute(pair)

        def remove() -> None:
            if self._layers.pop(number, None) is not None:
                self._recompute(pair)

        return remove

    def cut(self, pairs: Iterable[tuple[str, str]]) -> Undo:
        """Cut the directed links ``pairs``, and return a function that restores them.

        A link stays cut while any other cut still covers it.
        """
        chosen = tuple(pairs)
        self._links.cut(chosen)
        return lambda: self._links.mend(chosen)

    def become_plain(self) -> None:
        """Remove the scenario's initial link faults, except for the latency."""
        self._base = type(self._base)(latency=self._base.latency)
        self._recompute(None)

    def loss_with(self, **changes: Any) -> float:
        """Return the fraction of packets that a link would lose with one more layer."""
        return loss_of(_combined(self._links.faults, changes))

    def _recompute(self, changed: tuple[str, str] | None) -> None:
        faults = self._base
        for pair, changes in self._layers.values():
            if pair is None:
                faults = _combined(faults, changes)
        self._links.change(**attrs.asdict(faults, recurse=False))
        own: dict[tuple[str, str], LinkFaults | None] = {} if changed is None else {changed: None}
        for pair, changes in self._layers.values():
            if pair is not None:
                own[pair] = _combined(own.get(pair) or faults, changes)
        for (source, target), of_one in own.items():
            self._links.set_one(source, target, of_one)


def loss_of(faults: LinkFaults) -> float:
    """Return the long-run fraction of packets that links with these faults lose."""
    burst = faults.burst * faults.burst_packets
    arrives = 1.0 / (1.0 + burst)
    for share in (faults.loss, faults.corrupt, faults.truncate):
        arrives *= 1.0 - share
    return 1.0 - arrives


def _combined(faults: LinkFaults, changes: Mapping[str, Any]) -> LinkFaults:
    """Return ``faults`` combined with one more layer.

    Probabilities combine as independent events, latencies add up, and the smaller MTU applies.
    """
    merged = {name: _merged(name, getattr(faults, name), more) for name, more in changes.items()}
    return attrs.evolve(faults, **merged)


def _merged(name: str, old: Any, more: Any) -> Any:
    if name == "latency":
        old_low, old_high = old
        more_low, more_high = more
        return old_low + more_low, old_high + more_high
    # These two are sizes, which have a default even while their fault is off. They do not add up.
    if name in ("hold", "burst_packets"):
        return max(old, more)
    # In the remaining fields, zero means that the fault is off, so the other value applies.
    if not old:
        return more
    if not more:
        return old
    if name == "mtu":
        return min(old, more)
    return 1.0 - (1.0 - old) * (1.0 - more)
