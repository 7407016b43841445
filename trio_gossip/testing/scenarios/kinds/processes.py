"""Steps that end, begin and disturb processes: crashes, restarts, leaves, pauses, wrong clocks."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._model.addresses import Address
from trio_gossip.testing.scenarios.kind import ANY_NUMBER, Excused, Theme
from trio_gossip.testing.scenarios.kinds.links import isolate
from trio_gossip.testing.scenarios.step import STORM_SECONDS, SkipStep, Stage, is_staying
from trio_gossip.testing.simulation.simulation import WALL_CLOCK

if TYPE_CHECKING:
    from trio_gossip.testing.scenarios.step import Step, Undo

STORM_MAX: Final = 64
"""Members that one storm of joins may bring."""

HIGH_INCARNATION: Final = 2**32 - 2
"""Two refutations more do not fit 32 bits."""

BELIEVED_SECONDS: Final = 30.0
"""Most by which a clock is behind for versioned state: further back it takes all that others write
for a fault of their clocks (``StateLimits.clock_skew_ms``)."""

PAUSE_MILD_SECONDS: Final = 1.5
"""A pause up to this long harms nobody: a suspicion lasts longer."""

STALL_SECONDS: Final = 9.0
"""Longest pause that is drawn as a stall: the default profile forgives ten seconds."""

SILENT_SECONDS: Final = 7.5
"""Longest silence of a network that is drawn: ``Config.safe`` forgives eight seconds."""

CRAWL_INBOX: Final = 16
"""Packets that may wait for a process that crawls: a small socket buffer."""

_DOWN: Final = (0.05, 45.0)
"""From a quick restart, which nobody notices, to one after the member was forgotten."""

LIVES: Final = Theme(names=(1, 1), needs=Stage.may_crash)
"""What ends and begins lives."""

CLOCKS: Final = Theme(names=(1, 1), needs=Stage.running)
"""What disturbs one process in its running."""

OUTAGES: Final = Theme(names=(1, 1))
"""Of what the detector that weighs evidence promises something: processes that stand still, hosts
that are gone or silent for a moment."""


@LIVES.kind(
    "crash", "a process ends without a word and does not come back", gentle_most=2, weight=1.5
)
def _crash(stage: Stage, _step: Step, name: str) -> None:
    stage.simulation.crash(name)


@LIVES.kind("restart", "crash and come back with a higher incarnation", durations=_DOWN)
def _restart(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)
    return lambda: stage.start(name, stage.rng(step))


@LIVES.kind(
    "restart-lost",
    "crash and come back with incarnation 1",
    durations=_DOWN,
    excused=Excused.MEMBERS,
)
def _restart_lost(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)
    return lambda: stage.start(name, stage.rng(step), incarnation=1)


@LIVES.kind(
    "restart-back",
    "crash and come back on a wall clock that is behind by this many seconds",
    amount=(0.0, 1e10),
    amounts=(1.0, 1e6),
    durations=_DOWN,
    excused=Excused.MEMBERS,
)
def _restart_back(stage: Stage, step: Step, name: str) -> Undo:
    """Versioned state reads that clock, too."""
    stage.simulation.crash(name)
    simulation = stage.simulation

    def back() -> None:
        incarnation = max(1, WALL_CLOCK + int(simulation.now - step.amount))
        simulation.wall_offset = -min(step.amount, BELIEVED_SECONDS)
        stage.start(name, stage.rng(step), incarnation=incarnation)
        simulation.wall_offset = 0.0

    return back


@LIVES.kind(
    "restart-high",
    "crash and come back with an incarnation at the end of 32 bits",
    durations=_DOWN,
    weight=0.7,
)
def _restart_high(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)

    def back() -> None:
        incarnation = max(stage.kept_incarnation(name), HIGH_INCARNATION)
        stage.start(name, stage.rng(step), incarnation=incarnation)

    return back


@LIVES.kind(
    "move",
    "crash and come back at another address, with this port",
    amount=(1.0, 60_000.0),
    amounts=(8000.0, 9000.0),
    durations=_DOWN,
)
def _move(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)

    def back() -> None:
        taken = [process.address for process in stage.simulation.processes.values()]
        host, port = stage.addresses[name].host, int(step.amount)
        while (address := Address(host, port)) in taken:
            port += 1
        stage.addresses[name] = address
        stage.start(name, stage.rng(step))

    return back


@LIVES.kind(
    "packet-limit",
    "crash and come back with this many bytes in a packet",
    amount=(900.0, 65507.0),
    amounts=(900.0, 1500.0),
    durations=_DOWN,
)
def _packet_limit(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)
    return lambda: stage.start(name, stage.rng(step), packet_limit=int(step.amount))


@LIVES.kind(
    "alias",
    "crash for good, and a member of another name comes to its address for a while",
    durations=(5.0, 40.0),
    excused=Excused.MEMBERS,
)
def _alias(stage: Stage, step: Step, name: str) -> Undo:
    simulation = stage.simulation
    address = simulation.processes[name].address
    stage.simulation.crash(name)
    others = stage.staying()
    newcomer = f"a{int(step.at * 1000)}-{name}"
    process = simulation.start(newcomer, address=address, config=stage.config_of(newcomer))
    seeds = stage.rng(step).sample(others, min(2, len(others)))
    simulation.join(newcomer, *(stage.addresses[seed] for seed in seeds if seed in stage.addresses))
    return lambda: stage.dismiss(process)


@LIVES.kind("leave", "a member says goodbye and is gone", needs=Stage.may_leave, gentle_most=2)
def _leave(stage: Stage, _step: Step, name: str) -> None:
    stage.simulation.leave(name)


@LIVES.kind(
    "leave-rejoin",
    "a member says goodbye and a new process of that name comes",
    needs=Stage.may_leave,
    durations=_DOWN,
)
def _rejoin(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.leave(name)

    def back() -> None:
        process = stage.simulation.processes.get(name)
        if process is not None and not is_staying(process):
            stage.simulation.crash(
                name
            )  # still saying goodbye, and its supervisor has lost patience
        stage.start(name, stage.rng(step))

    return back


@LIVES.kind(
    "come-back",
    "a member says goodbye and the same process joins again",
    needs=Stage.may_leave,
    durations=_DOWN,
)
def _come_back(stage: Stage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    stage.simulation.command(name, "leave")  # unlike leave(), this does not end the process

    def back() -> None:
        if process.running and not is_staying(process):
            stage.join(name, stage.rng(step))

    return back


@LIVES.kind(
    "mass-restart",
    "many members crash within a second and come back together",
    names=(2, ANY_NUMBER),
    needs=None,
    durations=(1.0, 20.0),
    excused=Excused.EVERYBODY,
)
def _mass_restart(stage: Stage, step: Step, *names: str) -> Undo:
    """They come back in the order in which they crashed."""
    rng = stage.rng(step)
    gone: list[str] = []

    def go(name: str) -> None:
        if name in stage.simulation.processes:
            stage.simulation.crash(name)
            gone.append(name)

    for name in names:
        stage.simulation.at(min(STORM_SECONDS, step.seconds) * rng.random(), partial(go, name))

    def back() -> None:
        for name in gone:
            stage.start(name, rng)

    return back


@LIVES.kind(
    "join-storm",
    "this many newcomers join through one member, and leave at the end",
    needs=Stage.present,
    amount=(1.0, STORM_MAX),
    amounts=(4.0, 16.0),
    counts=True,
    durations=(5.0, 40.0),
    gentle_most=1,
    weight=0.7,
)
def _storm(stage: Stage, step: Step, seed: str) -> Undo:
    return stage.invite(step, seed, "j")


@CLOCKS.kind(
    "pause",
    "a process stands still for a moment; packets and timers wait",
    seconds=(0.0, PAUSE_MILD_SECONDS),
    durations=(0.05, PAUSE_MILD_SECONDS),
    weight=1.5,
)
def pause(stage: Stage, _step: Step, name: str) -> Undo:
    """Stop a process for as long as the step lasts."""
    process = stage.running(name)
    if not process.can_run:
        raise SkipStep(f"{name} is paused or slow already")
    stage.simulation.pause(name)

    def resume() -> None:
        if process.running:
            stage.simulation.resume(name)

    return resume


CLOCKS.add(
    "long-pause",
    "a process stands still for so long that others declare it failed",
    pause,
    durations=(2.0, 60.0),
    excused=Excused.MEMBERS,
)


@CLOCKS.kind(
    "slow",
    "each turn of a process takes this many seconds",
    amount=(0.0, 0.005),
    amounts=(0.0005, 0.005),
    durations=(2.0, 20.0),
    gentle_most=2,
)
def _slow(stage: Stage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    if not process.can_run and not stage.may_err(step):
        raise SkipStep(f"{name} is paused or slow already")
    return stage.slow_down(process, step.amount)


@CLOCKS.kind(
    "crawl",
    "each turn of a process takes this many seconds, and few packets may wait",
    amount=(0.0, 1.0),
    amounts=(0.02, 0.3),
    durations=(2.0, 30.0),
    excused=Excused.EVERYBODY,
)
def _crawl(stage: Stage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    before = process.inbox_limit
    process.inbox_limit = min(before, CRAWL_INBOX)
    faster = stage.slow_down(process, step.amount)

    def undo() -> None:
        process.inbox_limit = before
        faster()

    return undo


@CLOCKS.kind(
    "clock-jump",
    "the monotonic clock of a process jumps forward by this many seconds",
    amount=(0.0, 1e6),
    amounts=(0.05, 3600.0),
)
def _jump(stage: Stage, step: Step, name: str) -> None:
    stage.simulation.skew(name, jump=step.amount)


@CLOCKS.kind(
    "clock-drift",
    "the clock of a process runs at this rate",
    amount=(0.1, 10.0),
    amounts=(0.8, 1.25),
    durations=(5.0, 40.0),
)
def _drift(stage: Stage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    if process.clock_rate != 1.0:
        raise SkipStep(f"the clock of {name} drifts already")
    stage.simulation.skew(name, rate=step.amount)

    def back() -> None:
        if process.running:
            stage.simulation.skew(name, rate=1.0)

    return back


OUTAGES.add(
    "stall",
    "a process stands still for some seconds, and the default profile forgives it",
    pause,
    durations=(PAUSE_MILD_SECONDS, STALL_SECONDS),
    excused=Excused.MEMBERS,
    weight=1.5,
)
OUTAGES.add(
    "nic-stall",
    "the network lets nothing through to or from a member for some seconds",
    isolate,
    durations=(0.3, SILENT_SECONDS),
    excused=Excused.EVERYBODY,
)


@OUTAGES.kind(
    "host-gone",
    "the host of a member is gone and nothing comes back from it",
    needs=Stage.may_crash,
    gentle_most=1,
)
def _host_gone(stage: Stage, _step: Step, name: str) -> None:
    stage.simulation.crash(name, host=True)


@OUTAGES.kind(
    "reboot",
    "the host of a member is gone, and comes back with a new process",
    needs=Stage.may_crash,
    durations=_DOWN,
)
def _reboot(stage: Stage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name, host=True)
    return lambda: stage.start(name, stage.rng(step))
