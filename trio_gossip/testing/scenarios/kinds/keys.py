"""Key management steps: rotations, members that miss a rotation, and wrong key files.

These steps are skipped in an unencrypted cluster.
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

    from trio_gossip.testing.scenarios.step import ScenarioStage, Step, Undo
    from trio_gossip.testing.simulation.process import Process
    from trio_gossip.testing.simulation.sealing import NodeSeal, Sealing

RETRY_SECONDS: Final = 3.0
"""Delay before the simulated operator retries a refused or incomplete operation."""

KEY_BYTES: Final = 32
"""Length of a new key."""

_POLL_SECONDS: Final = 0.25

ROTATIONS: Final = Theme(
    names=(2, 2), amount=(0.0, 60.0), amounts=(0.1, 3.0), durations=(10.0, 45.0), weight=8.0
)
"""All steps that involve keys."""


def _seal_of(process: Process) -> NodeSeal:
    if process.seal is None:
        raise SkipStep("the cluster is not sealed")
    return process.seal


def _sealing(stage: ScenarioStage) -> Sealing:
    if stage.simulation.sealing is None:
        raise SkipStep("the cluster is not sealed")
    return stage.simulation.sealing


def _run_rotation(stage: ScenarioStage, name: str, secret: bytes, pause: float) -> Iterator[float]:
    """Simulate an operator who rotates keys: install the new key, use it, then remove the old keys.

    After any failure, the operator starts again from ``install``. If its member goes away, the
    operator continues on another. It never works on a member whose table lacks a running member,
    and waits if all tables do. It does not give up before the step ends, and a half-finished
    rotation locks nobody out.

    Args:
        stage: The simulated cluster.
        name: The member to start on.
        secret: The new key.
        pause: The seconds between two operations.

    Yields:
        The seconds to wait before resuming the generator.
    """
    seal = _seal_of(stage.running(name))
    new = seal.identify(secret)
    known = {*seal.key_ids, new.hex()}
    operations = [("install", secret)]
    while operations:
        process = _operator(stage, name, known)
        if process is None:
            yield _POLL_SECONDS
            continue
        # With a grace period, because a scenario expects the members that are away to return.
        token = stage.simulation.keys(process.name, *operations[0], leaked=False)
        while (complete := process.results.get(token)) is None and process.running:
            yield _POLL_SECONDS
        report = None if complete is None or complete.error else complete.result
        if not isinstance(report, KeyReport):
            operations = [("install", secret)]
            yield RETRY_SECONDS
            continue
        done, _ = operations.pop(0)
        if done == "install":
            operations = [("use", new)]
        elif done == "use":
            found = {key_id for answer in report.answers.values() for key_id in answer.keys}
            old = sorted(found - {new.hex()})
            operations = [("remove", bytes.fromhex(key_id)) for key_id in old]
        if operations:
            yield pause
    _sealing(stage).hand_out([secret])


def _operator(stage: ScenarioStage, name: str, known: set[str]) -> Process | None:
    """Choose the member to run a key operation on: ``name``, or another with this cluster's keys.

    A key change must reach every member, and only the members in the chosen member's table are
    asked. Peers that still list a skipped member could no longer decrypt its packets, and would
    declare it failed. So return None if every candidate's table lacks a member that is not excused.
    """
    covers = stage.simulation.excuses.covers
    for candidate in filter(stage.is_present, (name, *stage.staying())):
        process = stage.running(candidate)
        counted = process.active_names()
        misses_nobody = all(other in counted or covers(other) for other in stage.staying())
        if _seal_of(process).key_ids[0] in known and misses_nobody:
            return process
    return None


def hand_over_files(stage: ScenarioStage) -> None:
    """Restart locked-out members with the other members' key file, as a human operator would have
    to.

    Removed keys are not stored in key files. So a member that missed a rotation cannot be brought
    up to date once all members that knew its key have restarted.
    """
    sealing = stage.simulation.sealing
    processes = stage.simulation.processes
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
        # Two members that missed a rotation together know each other's key, but that brings neither
        # up to date.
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
    "a member rotates the cluster's key, with this many seconds between operations",
    names=(1, 1),
    gentle_most=4,
)
def _rotate(stage: ScenarioStage, step: Step, name: str) -> Undo:
    """Start a key rotation.

    The step is skipped during another rotation, and while members have incompatible keys, because
    rotating on both sides of a partition would split the cluster.
    """
    seal = _seal_of(stage.present(name))
    if stage.rotation is not None:
        raise SkipStep("another rotation goes on")
    for process in stage.simulation.processes.values():
        ids = _seal_of(process).key_ids
        if ids[0] not in seal.key_ids or seal.key_ids[0] not in ids:
            raise SkipStep(f"{process.name} has other keys")
    rotation = _run_rotation(stage, name, stage.rng(step).randbytes(KEY_BYTES), step.amount)
    stage.rotation = rotation

    def end() -> None:
        if stage.rotation is rotation:
            stage.rotation = None

    def resume() -> None:
        if stage.rotation is rotation:
            delay = next(rotation, None)
            if delay is None:
                end()
            else:
                stage.simulation.at(delay, resume)

    resume()
    return end


@ROTATIONS.kind(
    "rotate-while-crashed", "like rotate-keys, while a second member is down", gentle_most=2
)
def _while_crashed(stage: ScenarioStage, step: Step, operator: str, away: str) -> Undo:
    """Rotate keys while ``away`` is down. That member restarts with its old keys."""
    stage.present(operator)
    stage.may_crash(away)
    end = _rotate(stage, step, operator)
    stage.simulation.crash(away)
    return _both(end, lambda: stage.start(away, stage.rng(step)))


@ROTATIONS.kind(
    "rotate-while-cut-off",
    "like rotate-keys, while a second member is partitioned from all others",
    excused=Excused.EVERYBODY,
)
def _while_cut_off(stage: ScenarioStage, step: Step, operator: str, away: str) -> Undo:
    stage.running(away)
    end = _rotate(stage, step, operator)
    others = [name for name in stage.simulation.processes if name != away]
    return _both(end, stage.layers.cut(both_ways(others, [away])))


@ROTATIONS.kind(
    "rotate-while-paused",
    "like rotate-keys, while a second member is paused",
    excused=Excused.MEMBERS,
)
def _while_paused(stage: ScenarioStage, step: Step, operator: str, away: str) -> Undo:
    """Rotate keys while ``away`` is paused. On resuming, that member receives its whole backlog."""
    stage.present(operator)
    stage.present(away)
    end = _rotate(stage, step, operator)
    return _both(end, pause(stage, step, away))


@ROTATIONS.kind(
    "wrong-key",
    "a process restarts with another cluster's key, and later with its own keys again",
    names=(1, 1),
    amount=NOTHING,
    amounts=NOTHING,
    excused=Excused.MEMBERS,
)
def _wrong_file(stage: ScenarioStage, step: Step, name: str) -> Undo:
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
