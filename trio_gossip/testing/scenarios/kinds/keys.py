"""Steps with the keys of a sealed cluster: rotations, members that are away meanwhile, wrong files.

In a plain cluster they make no sense and are skipped.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

from trio_gossip.services._keys.report import KeyReport
from trio_gossip.testing.scenarios.kind import NOTHING, Excused, Theme
from trio_gossip.testing.scenarios.kinds.links import both_ways
from trio_gossip.testing.scenarios.kinds.processes import pause
from trio_gossip.testing.scenarios.step import SkipStep

if TYPE_CHECKING:
    from collections.abc import Iterator

    from trio_gossip.testing.scenarios.step import Stage, Step, Undo
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.sealing import NodeSeal, Sealing

RETRY_SECONDS: Final = 3.0
"""After which an operator repeats what was refused or is incomplete."""

KEY_BYTES: Final = 32
"""Of a new key."""

_LOOK_SECONDS: Final = 0.25

ROTATIONS: Final = Theme(
    names=(2, 2), amount=(0.0, 60.0), amounts=(0.1, 3.0), durations=(10.0, 45.0), weight=8.0
)
"""All there is to do with keys."""


def _seal_of(process: Process) -> NodeSeal:
    if process.seal is None:
        raise SkipStep("the cluster is not sealed")
    return process.seal


def _sealing(stage: Stage) -> Sealing:
    if stage.simulation.sealing is None:
        raise SkipStep("the cluster is not sealed")
    return stage.simulation.sealing


def _work(stage: Stage, name: str, secret: bytes, pause: float) -> Iterator[float]:
    """An operator who installs, uses and removes, and begins anew with whatever went wrong.

    Should the member on which it works go away, it goes on with another one. It works on none
    that misses somebody, and waits if all do. It never gives up before the step ends; a half of
    a rotation locks nobody out.

    Args:
        stage: the cluster.
        name: the member to begin with.
        secret: the new key.
        pause: seconds between two operations.

    Yields:
        Seconds after which it wants to go on.
    """
    seal = _seal_of(stage.running(name))
    new = seal.identify(secret)
    known = {*seal.key_ids, new.hex()}
    operations = [("install", secret)]
    while operations:
        process = _operator(stage, name, known)
        if process is None:
            yield _LOOK_SECONDS
            continue
        token = stage.simulation.keys(process.name, *operations[0])
        while (complete := process.results.get(token)) is None and process.running:
            yield _LOOK_SECONDS
        report = None if complete is None or complete.error else complete.result
        if not isinstance(report, KeyReport):
            operations = [("install", secret)]
            yield RETRY_SECONDS
            continue
        done, _ = operations.pop(0)
        if done == "install":
            operations = [("use", new)]
        elif done == "use":
            found = {each for answer in report.answers.values() for each in answer.keys}
            old = sorted(found - {new.hex()})
            operations = [("remove", bytes.fromhex(each)) for each in old]
        if operations:
            yield pause
    _sealing(stage).hand_out([secret])


def _operator(stage: Stage, name: str, known: set[str]) -> Process | None:
    """The member that was named, or another one with keys of this cluster. A change has to reach
    all that must have it. A member that is not counted is not asked: others that count it could not
    open what it seals from then on, and would declare it failed.
    """
    covers = stage.simulation.excuses.covers
    for each in filter(stage.is_present, (name, *stage.staying())):
        process = stage.running(each)
        counted = process.active_names()
        misses_nobody = all(other in counted or covers(other) for other in stage.staying())
        if _seal_of(process).key_ids[0] in known and misses_nobody:
            return process
    return None


def hand_over_files(stage: Stage) -> None:
    """Do what is left for a person to do: restart locked-out members with the others' key file.

    Removed keys are in no key file. So nobody can bring up a member that was away during a rotation
    when all who knew its key have restarted since.
    """
    sealing, processes = stage.simulation.sealing, stage.simulation.processes
    if sealing is None or not processes:
        return
    seals = {name: _seal_of(process) for name, process in processes.items()}
    primaries = [seal.key_ids[0] for seal in seals.values()]
    common = max(primaries, key=primaries.count)
    source = next(seal for seal in seals.values() if seal.key_ids[0] == common)
    for name, seal in seals.items():
        if name not in stage.addresses:
            continue  # a newcomer that is about to leave
        mine = seal.key_ids[0]
        # Two that were away together know the key of each other, and that brings up neither.
        if mine != common and not any(
            other.key_ids[0] == common and other.brings_up(mine) for other in seals.values()
        ):
            stage.simulation.note("locked out", [name], "gets the key file of the others")
            stage.simulation.crash(name)
            sealing.give(name, source.secrets)
            stage.start(name, random.Random(f"{stage.simulation.seed} key file {name}"))


def _both(first: Undo, second: Undo) -> Undo:
    def undo() -> None:
        first()
        second()

    return undo


@ROTATIONS.kind(
    "rotate-keys",
    "a member gives all a new key, with this many seconds between the operations",
    names=(1, 1),
    gentle_most=4,
)
def _rotate(stage: Stage, step: Step, name: str) -> Undo:
    """Skipped while another rotation goes on, and while members have different keys: rotating on
    both sides of a partition would split the cluster.
    """
    seal = _seal_of(stage.present(name))
    if stage.rotation is not None:
        raise SkipStep("another rotation goes on")
    for process in stage.simulation.processes.values():
        ids = _seal_of(process).key_ids
        if ids[0] not in seal.key_ids or seal.key_ids[0] not in ids:
            raise SkipStep(f"{process.name} has other keys")
    work = _work(stage, name, stage.rng(step).randbytes(KEY_BYTES), step.amount)
    stage.rotation = work

    def end() -> None:
        if stage.rotation is work:
            stage.rotation = None

    def go_on() -> None:
        if stage.rotation is work:
            delay = next(work, None)
            if delay is None:
                end()
            else:
                stage.simulation.at(delay, go_on)

    go_on()
    return end


@ROTATIONS.kind("rotate-while-crashed", "the same, while a second member is down", gentle_most=2)
def _while_crashed(stage: Stage, step: Step, operator: str, away: str) -> Undo:
    """The second member comes back with the keys it had."""
    stage.present(operator)
    stage.may_crash(away)
    end = _rotate(stage, step, operator)
    stage.simulation.crash(away)
    return _both(end, lambda: stage.start(away, stage.rng(step)))


@ROTATIONS.kind(
    "rotate-while-cut-off",
    "the same, while nothing reaches a second member, nor comes from it",
    excused=Excused.EVERYBODY,
)
def _while_cut_off(stage: Stage, step: Step, operator: str, away: str) -> Undo:
    stage.running(away)
    end = _rotate(stage, step, operator)
    others = [name for name in stage.simulation.processes if name != away]
    return _both(end, stage.layers.cut(both_ways(others, [away])))


@ROTATIONS.kind(
    "rotate-while-paused", "the same, while a second member is stopped", excused=Excused.MEMBERS
)
def _while_paused(stage: Stage, step: Step, operator: str, away: str) -> Undo:
    """At the end the second member gets all that waited for it."""
    stage.present(operator)
    stage.present(away)
    end = _rotate(stage, step, operator)
    return _both(end, pause(stage, step, away))


@ROTATIONS.kind(
    "wrong-key",
    "crash, come back with the key of another cluster, and then with its own again",
    names=(1, 1),
    amount=NOTHING,
    amounts=NOTHING,
    excused=Excused.MEMBERS,
)
def _wrong_file(stage: Stage, step: Step, name: str) -> Undo:
    sealing = _sealing(stage)
    stage.may_crash(name)
    stage.simulation.crash(name)
    own = sealing.saved(name)
    rng = stage.rng(step)
    sealing.give(name, [rng.randbytes(KEY_BYTES)])
    stage.start(name, rng)

    def back() -> None:
        if name in stage.simulation.processes:
            stage.simulation.crash(name)
        sealing.give(name, own)
        stage.start(name, rng)

    return back
