"""What a step of a scenario is, and what it acts on: the cluster while it is played."""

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
"""Ends what a step began."""

PACKETS_REMEMBERED: Final = 2048
"""Packets of a run that hostile steps may replay or damage; beyond it the oldest are forgotten."""

JOIN_SEEDS: Final = 2
"""Members that a newcomer tries to join."""

JOIN_RETRY_SECONDS: Final = 15.0
"""After which a newcomer whose joins have all failed tries others."""

PRESENT_LEAST: Final = 3
"""Members that single steps leave running, so that there is a cluster to speak of."""

WAYS_LEAST: Final = 2
"""Members that can pass on what a cut link keeps apart. With a single one, a burst of losses on one
link is a partition."""

STORM_SECONDS: Final = 1.0
"""Within which many newcomers come, and many members restart."""


class SkipStep(Exception):  # noqa: N818 - an answer, not an error
    """A step makes no sense at the moment: its member is down, or too much is wrong already.

    Raised before anything has changed. A scenario stays playable when steps are taken out of it.
    """


@attrs.frozen(kw_only=True)
class Step:
    """One thing that is done to a cluster.

    Attributes:
        at: seconds after the cluster has formed.
        kind: which, a key of :data:`~trio_gossip.testing.scenarios.kinds.KINDS`.
        names: the members that it is done to.
        amount: how much of it; each kind says what that is.
        seconds: how long; 0.0 for what is done at once and stays.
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
    """Remembers the last packets as a stranger can record them, who may replay or damage some."""

    def __init__(self, *, sealed: bool) -> None:
        self.packets: deque[tuple[bytes, Process, Address]] = deque(maxlen=PACKETS_REMEMBERED)
        self._sealed = sealed

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        """Of a sealed cluster nobody sees a packet before it is sealed."""
        if not self._sealed:
            self.packets.append((data, process, address))

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        """This is how it looks there on the links."""
        self.packets.append((data, process, address))


class Stage:
    """A simulation with the names of its members and what the steps need to know of each other.

    Attributes:
        simulation: the cluster.
        names: the members of the scenario, running or not.
        layers: the faults of links.
        config_of: the settings with which a member starts.
        addresses: where each member listens, or listened last.
        recorder: the packets of the run; empty unless the scenario needs them.
        rotation: the change of keys that goes on; None without one.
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
        """The chance of one step. It depends on nothing but the step and the scenario's seed, so
        that a step does the same when others are taken out.
        """
        return random.Random(f"{self.simulation.seed} {step.kind} {step.at!r} {step.names}")

    # -- who is there: what a kind may need of its members ------------------------------

    def running(self, name: str) -> Process:
        """A process that runs.

        Raises:
            SkipStep: there is none.
        """
        process = self.simulation.processes.get(name)
        if process is None:
            raise SkipStep(f"{name} is down")
        return process

    def is_present(self, name: str) -> bool:
        """True for a process that runs, is not paused or slow, and has not begun to leave."""
        process = self.simulation.processes.get(name)
        return process is not None and process.can_run and is_staying(process)

    def present(self, name: str) -> Process:
        """The process of which :meth:`is_present` is true.

        Raises:
            SkipStep: there is none.
        """
        process = self.running(name)
        if not self.is_present(name):
            raise SkipStep(f"{name} is busy or leaving")
        return process

    def present_and_known(self, name: str, other: str) -> None:
        """Refuse a member that is not present, or does not hold another one for active.

        Raises:
            SkipStep: it is so.
        """
        member = self.present(name).engine.member(other)
        if member is None or not member.is_active:
            raise SkipStep(f"{name} does not know {other}")

    def may_crash(self, name: str) -> None:
        """Refuse to end a member that is down, or one too many.

        Raises:
            SkipStep: it is so.
        """
        self.running(name)
        self.may_lose_one()

    def may_leave(self, name: str) -> None:
        """The same for a member that says goodbye, and must be present for that.

        Raises:
            SkipStep: it is not, or enough are away.
        """
        self.present(name)
        self.may_lose_one()

    def may_lose_one(self) -> None:
        """Refuse to take away one member more when a third is away already. Newcomers do not
        count: they leave when their step ends, and two members that a cut link keeps apart
        would be left without a third one to ask.

        Raises:
            SkipStep: enough are away.
        """
        least = max(PRESENT_LEAST, len(self.names) * 2 // 3)
        if self.simulation.links.cut_pairs:
            least = max(least, 2 + WAYS_LEAST)
        if len(self.lasting()) <= least:
            raise SkipStep("enough members are down")

    def staying(self) -> list[str]:
        """The members that run and have not begun to leave, sorted."""
        return sorted(
            name for name, process in self.simulation.processes.items() if is_staying(process)
        )

    def lasting(self) -> list[str]:
        """The members of the scenario that run and have not begun to leave, without newcomers."""
        return [name for name in self.staying() if name in self.names]

    def may_err(self, step: Step) -> bool:
        """True when everybody is excused for as long as ``step`` lasts, whatever it does."""
        return self.simulation.excuses.until >= self.simulation.now + step.seconds

    # -- life ---------------------------------------------------------------------------

    def kept_incarnation(self, name: str) -> int:
        """The first incarnation of a process that has kept its count: above all former ones."""
        simulation = self.simulation
        former = (grave for grave in simulation.graves if grave.name == name)
        highest = max((grave.engine.local.incarnation for grave in former), default=0)
        return max(WALL_CLOCK + int(simulation.now), highest + 1)

    def start(self, name: str, rng: random.Random, **options: Any) -> None:
        """Start a process that is down, and have it join."""
        simulation = self.simulation
        if name in simulation.processes:
            return  # another step was faster
        if self.addresses[name] in [each.address for each in simulation.processes.values()]:
            return  # somebody else lives there now
        options.setdefault("incarnation", self.kept_incarnation(name))
        simulation.start(name, address=self.addresses[name], config=self.config_of(name), **options)
        self.join(name, rng)

    def join(self, name: str, rng: random.Random) -> None:
        """Have a process join two members of the scenario that are there, or where others were
        last seen; and again with others while that fails, as programs do.
        """
        simulation = self.simulation
        process = simulation.processes[name]
        names = [other for other in self.names if other != name]
        there = [other for other in self.staying() if other in names] or names
        chosen = rng.sample(there, min(JOIN_SEEDS, len(there)))
        tokens = simulation.join(name, *(self.addresses[other] for other in chosen))

        def look() -> None:
            results = [process.results.get(token) for token in tokens]
            joined = any(result is not None and result.error is None for result in results)
            if not joined and process.running and is_staying(process):
                self.join(name, rng)

        simulation.at(JOIN_RETRY_SECONDS, look)

    def invite(self, step: Step, seed: str, mark: str, **changes: Any) -> Undo:
        """Have as many newcomers as the step's amount join a member within a second.

        Args:
            step: they leave at its end.
            seed: the member.
            mark: with which their names begin.
            changes: of their settings.
        """
        simulation = self.simulation
        rng = self.rng(step)
        names = [f"{mark}{int(step.at * 1000)}-{number}" for number in range(int(step.amount))]
        is_over = False

        def come(name: str) -> None:
            if not is_over and name not in simulation.processes:
                config = attrs.evolve(self.config_of(name), **changes)
                self.addresses[name] = simulation.start(name, config=config).address
                simulation.join(name, self.addresses[seed])

        for name in names:
            simulation.at(min(STORM_SECONDS, step.seconds) * rng.random(), partial(come, name))

        def go() -> None:
            nonlocal is_over
            is_over = True  # all faults may end before some have come
            for name in names:
                if name in simulation.processes:
                    self.dismiss(simulation.processes[name])

        return go

    def dismiss(self, process: Process) -> None:
        """Have a newcomer leave; or end it when its joins came to nothing, with nobody to tell."""
        if process.running and is_staying(process):
            if len(process.active_names()) > 1:
                self.simulation.leave(process.name)
            else:
                self.simulation.crash(process.name)

    # -- what adds up -------------------------------------------------------------------

    def slow_down(self, process: Process, turn_seconds: float) -> Undo:
        """Make each turn of a process take longer; the result takes that back."""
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
    """True until a member begins to leave."""
    return process.engine.local.state is MemberState.ALIVE


class Layers:
    """Faults of links that overlap in time: each is a layer that can be taken off again. What the
    links do is computed anew from the lowest layer whenever one comes or goes, so that the end of
    the last leaves exactly what was there before the first.
    """

    def __init__(self, links: Links) -> None:
        self._links = links
        self._base = links.faults
        self._layers: dict[int, tuple[tuple[str, str] | None, Mapping[str, Any]]] = {}
        self._numbers = count()

    def add(self, pair: tuple[str, str] | None = None, /, **changes: Any) -> Undo:
        """Lay faults over one direction of one link, or over all links; the result takes them off.

        Args:
            pair: from whom to whom; None for all.
            changes: fields of :class:`LinkFaults`.
        """
        number = next(self._numbers)
        self._layers[number] = pair, changes
        self._settle(pair)

        def take_off() -> None:
            if self._layers.pop(number, None) is not None:
                self._settle(pair)

        return take_off

    def cut(self, pairs: Iterable[tuple[str, str]]) -> Undo:
        """Cut directions; the result mends them, unless another cut is on the same ones."""
        chosen = tuple(pairs)
        self._links.cut(chosen)
        return lambda: self._links.mend(chosen)

    def become_plain(self) -> None:
        """Forget what the scenario had on its links from the start; only delays remain."""
        self._base = type(self._base)(latency=self._base.latency)
        self._settle(None)

    def loss_with(self, **changes: Any) -> float:
        """Share of packets that a link would lose with one more layer."""
        return loss_of(_over(self._links.faults, changes))

    def _settle(self, changed: tuple[str, str] | None) -> None:
        faults = self._base
        for pair, changes in self._layers.values():
            if pair is None:
                faults = _over(faults, changes)
        self._links.change(**attrs.asdict(faults, recurse=False))
        own: dict[tuple[str, str], LinkFaults | None] = {} if changed is None else {changed: None}
        for pair, changes in self._layers.values():
            if pair is not None:
                own[pair] = _over(own.get(pair) or faults, changes)
        for (source, target), of_one in own.items():
            self._links.set_one(source, target, of_one)


def loss_of(faults: LinkFaults) -> float:
    """Share of packets that links with these faults lose in the long run."""
    burst = faults.burst * faults.burst_packets
    arrives = 1.0 / (1.0 + burst)
    for share in (faults.loss, faults.corrupt, faults.truncate):
        arrives *= 1.0 - share
    return 1.0 - arrives


def _over(faults: LinkFaults, changes: Mapping[str, Any]) -> LinkFaults:
    """Faults with one more layer: independent chances, the sum of delays, the smaller limit."""
    merged = {name: _merged(name, getattr(faults, name), more) for name, more in changes.items()}
    return attrs.evolve(faults, **merged)


def _merged(name: str, old: Any, more: Any) -> Any:
    if name == "latency":
        return old[0] + more[0], old[1] + more[1]
    if name == "mtu":
        return min(old, more) if old and more else old or more
    if name in ("hold", "burst_packets"):
        return max(old, more)
    return 1.0 - (1.0 - old) * (1.0 - more) if old and more else old or more
