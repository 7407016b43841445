"""Faults that endanger shared keys: wall clocks that are off by hours, and isolated restarts."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.testing.scenarios.kind import Excused, Theme
from trio_gossip.testing.scenarios.kinds.links import isolate
from trio_gossip.testing.scenarios.step import ScenarioStage

if TYPE_CHECKING:
    from trio_gossip.testing.scenarios.step import Step, Undo

_HOUR: Final = 3600.0

HAZARDS: Final = Theme(
    names=(1, 1),
    amount=(-1e8, 1e8),
    amounts=(-30 * _HOUR, 30 * _HOUR),
    durations=(3.0, 30.0),
    gentle_most=4,
)
"""Steps whose amount is the error of the member's wall clock in seconds, until the step ends."""


def _keep_and_delete(stage: ScenarioStage, step: Step, name: str) -> None:
    """Write one shared key that is never deleted, and another that is deleted immediately."""
    kept = f"kept {name} {step.at!r}"
    passing = f"passing {name} {step.at!r}"
    for key, value in ((kept, b"v"), (passing, b"v"), (passing, None)):
        with suppress(LocalProtocolError):  # over a limit
            stage.simulation.write(name, key, value, shared=True)


def _correct_clock(stage: ScenarioStage, name: str) -> None:
    if name in stage.simulation.processes:
        stage.simulation.set_clock(name, 0.0)


@HAZARDS.kind(
    "wrong-clock",
    "a member writes and deletes shared keys on a wall clock that is this many seconds ahead",
    needs=ScenarioStage.present,
)
def _wrong_clock(stage: ScenarioStage, step: Step, name: str) -> Undo:
    stage.simulation.set_clock(name, step.amount)
    _keep_and_delete(stage, step, name)
    return lambda: _correct_clock(stage, name)


@HAZARDS.kind(
    "lone-restart",
    "like wrong-clock, but after a restart in isolation; the member joins when the step ends",
    needs=ScenarioStage.may_crash,
    excused=Excused.EVERYBODY,
)
def _lone_restart(stage: ScenarioStage, step: Step, name: str) -> Undo:
    simulation = stage.simulation
    simulation.crash(name)
    mend = isolate(stage, step, name)
    simulation.wall_offset = step.amount
    stage.start(name, stage.rng(step))
    simulation.wall_offset = 0.0
    if name in simulation.processes:
        _keep_and_delete(stage, step, name)

    def undo() -> None:
        mend()
        _correct_clock(stage, name)

    return undo
