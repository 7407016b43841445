"""Process faults: crashes, restarts, leaves, pauses and clock errors."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._model.addresses import Address
from trio_gossip.testing.scenarios.kind import ANY_NUMBER, Excused, Theme
from trio_gossip.testing.scenarios.kinds.links import isolate
from trio_gossip.testing.scenarios.step import STORM_SECONDS, ScenarioStage, SkipStep, is_staying
from trio_gossip.testing.simulation.simulation import WALL_CLOCK

if TYPE_CHECKING:
    from trio_gossip.testing.scenarios.step import Step, Undo

STORM_MAX: Final = 64
"""Maximum number of newcomers in one join storm."""

HIGH_INCARNATION: Final = 2**32 - 2
"""An incarnation that overflows 32 bits after two more refutations."""

CLOCK_BEHIND_SECONDS: Final = 30.0
"""Maximum seconds by which the clock of replicated state is set back. Members would warn of a
clock that is further behind (``StateLimits.clock_skew_ms``).
"""

PAUSE_MILD_SECONDS: Final = 1.5
"""Longest harmless pause. Any suspicion lasts longer than this."""

STALL_SECONDS: Final = 9.0
"""Longest random ``stall``. The default profile tolerates ten seconds."""

SILENT_SECONDS: Final = 7.5
"""Longest random ``nic-stall``. ``Config.safe`` tolerates eight seconds."""

CRAWL_INBOX: Final = 16
"""Inbox size, in packets, of a process during a ``crawl`` step. It models a small socket buffer."""

_DOWN: Final = (0.05, 45.0)
"""Range of downtimes: from a restart that nobody notices to one after the member was reaped."""

LIFECYCLE: Final = Theme(names=(1, 1), needs=ScenarioStage.may_crash)
"""Steps that end and start processes."""

CLOCKS: Final = Theme(names=(1, 1), needs=ScenarioStage.running)
"""Steps that pause or slow a process, or disturb its clock."""

OUTAGES: Final = Theme(names=(1, 1))
"""Outages for which the evidence detector gives guarantees: paused processes, and hosts that are
lost or briefly silent.
"""


@LIFECYCLE.kind("crash", "a process crashes and does not restart", gentle_most=2, weight=1.5)
def _crash(stage: ScenarioStage, _step: Step, name: str) -> None:
    stage.simulation.crash(name)


@LIFECYCLE.kind(
    "restart", "a process crashes and restarts with a higher incarnation", durations=_DOWN
)
def _restart(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)
    return lambda: stage.start(name, stage.rng(step))


@LIFECYCLE.kind(
    "restart-lost",
    "a process crashes and restarts with incarnation 1",
    durations=_DOWN,
    excused=Excused.MEMBERS,
)
def _restart_lost(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)
    return lambda: stage.start(name, stage.rng(step), incarnation=1)


@LIFECYCLE.kind(
    "restart-back",
    "a process crashes and restarts with its wall clock this many seconds behind",
    amount=(0.0, 1e10),
    amounts=(1.0, 1e6),
    durations=_DOWN,
    excused=Excused.MEMBERS,
)
def _restart_back(stage: ScenarioStage, step: Step, name: str) -> Undo:
    """Restart a member with its wall clock set back, which also affects replicated state."""
    stage.simulation.crash(name)
    simulation = stage.simulation

    def undo() -> None:
        incarnation = max(1, WALL_CLOCK + int(simulation.now - step.amount))
        simulation.wall_offset = -min(step.amount, CLOCK_BEHIND_SECONDS)
        stage.start(name, stage.rng(step), incarnation=incarnation)
        simulation.wall_offset = 0.0

    return undo


@LIFECYCLE.kind(
    "restart-high",
    "a process crashes and restarts with an incarnation just below 2^32",
    durations=_DOWN,
    weight=0.7,
)
def _restart_high(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)

    def undo() -> None:
        incarnation = max(stage.kept_incarnation(name), HIGH_INCARNATION)
        stage.start(name, stage.rng(step), incarnation=incarnation)

    return undo


@LIFECYCLE.kind(
    "move",
    "a process crashes and restarts at another address, with this port",
    amount=(1.0, 60_000.0),
    amounts=(8000.0, 9000.0),
    durations=_DOWN,
)
def _move(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)

    def undo() -> None:
        taken = [process.address for process in stage.simulation.processes.values()]
        host = stage.addresses[name].host
        port = int(step.amount)
        while (address := Address(host, port)) in taken:
            port += 1
        stage.addresses[name] = address
        stage.start(name, stage.rng(step))

    return undo


@LIFECYCLE.kind(
    "packet-limit",
    "a process crashes and restarts with a packet size limit of this many bytes",
    amount=(900.0, 65507.0),
    amounts=(900.0, 1500.0),
    durations=_DOWN,
)
def _packet_limit(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name)
    return lambda: stage.start(name, stage.rng(step), packet_limit=int(step.amount))


@LIFECYCLE.kind(
    "alias",
    "a process crashes, and a member with another name temporarily takes over its address",
    durations=(5.0, 40.0),
    excused=Excused.MEMBERS,
)
def _alias(stage: ScenarioStage, step: Step, name: str) -> Undo:
    simulation = stage.simulation
    address = simulation.processes[name].address
    stage.simulation.crash(name)
    others = stage.staying()
    newcomer = f"a{int(step.at * 1000)}-{name}"
    process = simulation.start(newcomer, address=address, config=stage.config_of(newcomer))
    seeds = stage.rng(step).sample(others, min(2, len(others)))
    simulation.join(newcomer, *(stage.addresses[seed] for seed in seeds if seed in stage.addresses))
    return lambda: stage.dismiss(process)


@LIFECYCLE.kind(
    "leave", "a member leaves gracefully and exits", needs=ScenarioStage.may_leave, gentle_most=2
)
def _leave(stage: ScenarioStage, _step: Step, name: str) -> None:
    stage.simulation.leave(name)


@LIFECYCLE.kind(
    "leave-rejoin",
    "a member leaves, and a new process with the same name joins",
    needs=ScenarioStage.may_leave,
    durations=_DOWN,
)
def _rejoin(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.leave(name)

    def undo() -> None:
        process = stage.simulation.processes.get(name)
        if process is not None and not is_staying(process):
            # The old process is still leaving, so its supervisor kills it.
            stage.simulation.crash(name)
        stage.start(name, stage.rng(step))

    return undo


@LIFECYCLE.kind(
    "come-back",
    "a member leaves, and the same process joins again",
    needs=ScenarioStage.may_leave,
    durations=_DOWN,
)
def _come_back(stage: ScenarioStage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    stage.simulation.command(name, "leave")  # unlike leave(), this does not end the process

    def undo() -> None:
        if process.running and not is_staying(process):
            stage.join(name, stage.rng(step))

    return undo


@LIFECYCLE.kind(
    "mass-restart",
    "many members crash within a second and restart together",
    names=(2, ANY_NUMBER),
    needs=None,
    durations=(1.0, 20.0),
    excused=Excused.EVERYBODY,
)
def _mass_restart(stage: ScenarioStage, step: Step, *names: str) -> Undo:
    """Crash the members at random times, and restart them in the same order when the step ends."""
    rng = stage.rng(step)
    gone: list[str] = []

    def crash(name: str) -> None:
        if name in stage.simulation.processes:
            stage.simulation.crash(name)
            gone.append(name)

    for name in names:
        stage.simulation.at(min(STORM_SECONDS, step.seconds) * rng.random(), partial(crash, name))

    def undo() -> None:
        for name in gone:
            stage.start(name, rng)

    return undo


@LIFECYCLE.kind(
    "join-storm",
    "this many newcomers join through one member, and leave at the end",
    needs=ScenarioStage.present,
    amount=(1.0, STORM_MAX),
    amounts=(4.0, 16.0),
    counts=True,
    durations=(5.0, 40.0),
    gentle_most=1,
    weight=0.7,
)
def _storm(stage: ScenarioStage, step: Step, seed: str) -> Undo:
    return stage.invite(step, seed, "j")


@CLOCKS.kind(
    "pause",
    "a process is paused briefly; its packets and timers wait",
    seconds=(0.0, PAUSE_MILD_SECONDS),
    durations=(0.05, PAUSE_MILD_SECONDS),
    weight=1.5,
)
def pause(stage: ScenarioStage, _step: Step, name: str) -> Undo:
    """Pause a process for the duration of the step."""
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
    "a process is paused for so long that others declare it failed",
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
def _slow(stage: ScenarioStage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    if not process.can_run and not stage.may_err(step):
        raise SkipStep(f"{name} is paused or slow already")
    return stage.slow_down(process, step.amount)


@CLOCKS.kind(
    "crawl",
    "each turn of a process takes this many seconds, and its receive buffer is small",
    amount=(0.0, 1.0),
    amounts=(0.02, 0.3),
    durations=(2.0, 30.0),
    excused=Excused.EVERYBODY,
)
def _crawl(stage: ScenarioStage, step: Step, name: str) -> Undo:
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
def _jump(stage: ScenarioStage, step: Step, name: str) -> None:
    stage.simulation.skew(name, jump=step.amount)


@CLOCKS.kind(
    "clock-drift",
    "the clock of a process runs at this rate",
    amount=(0.1, 10.0),
    amounts=(0.8, 1.25),
    durations=(5.0, 40.0),
)
def _drift(stage: ScenarioStage, step: Step, name: str) -> Undo:
    process = stage.running(name)
    if process.clock_rate != 1.0:
        raise SkipStep(f"the clock of {name} drifts already")
    stage.simulation.skew(name, rate=step.amount)

    def undo() -> None:
        if process.running:
            stage.simulation.skew(name, rate=1.0)

    return undo


OUTAGES.add(
    "stall",
    "a process is paused for a few seconds, which the default profile tolerates",
    pause,
    durations=(PAUSE_MILD_SECONDS, STALL_SECONDS),
    excused=Excused.MEMBERS,
    weight=1.5,
)
OUTAGES.add(
    "nic-stall",
    "the network drops all traffic to and from a member for a few seconds",
    isolate,
    durations=(0.3, SILENT_SECONDS),
    excused=Excused.EVERYBODY,
)


@OUTAGES.kind(
    "host-gone",
    "a member's host goes down and stops responding entirely",
    needs=ScenarioStage.may_crash,
    gentle_most=1,
)
def _host_gone(stage: ScenarioStage, _step: Step, name: str) -> None:
    stage.simulation.crash(name, host=True)


@OUTAGES.kind(
    "reboot",
    "a member's host goes down, and comes back with a new process",
    needs=ScenarioStage.may_crash,
    durations=_DOWN,
)
def _reboot(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.crash(name, host=True)
    return lambda: stage.start(name, stage.rng(step))
