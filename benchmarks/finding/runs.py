"""One run of a program, with one injector and one seed."""

from __future__ import annotations

import importlib
import pkgutil
import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from functools import partial

import anyio
import attrs

from finding import programs
from finding.database import Database
from finding.program import BrokenPromiseError, Network, Program, Run
from finding.random_times import faults_at_random_times

PROGRAMS = sorted(module.name for module in pkgutil.iter_modules(programs.__path__))
INJECTORS = ("random_faults", "random_times", "witness", "none")


@attrs.frozen
class Case:
    """What to run. ``notes`` says whether the database writes its statements into the story."""

    program: str
    injector: str
    fixed: bool
    seed: int
    notes: bool = True


@attrs.frozen
class Outcome:
    """The result of a case.

    Attributes:
        case: What was run.
        cpu_seconds: The CPU time of the run.
        damage: How the program broke its promise, or None.
        error: Any other failure, such as too few successful requests, or None.
    """

    case: Case
    cpu_seconds: float
    damage: str | None
    error: str | None


def play(case: Case) -> Outcome:
    """Run a case, and return its outcome even if it fails."""
    program: Program = importlib.import_module(f"{programs.__name__}.{case.program}").PROGRAM
    network = program.network(case.seed)
    database = Database(network.note if case.notes else lambda _text: None)
    faults = partial(_inject, case.injector, program, network, database)

    damage = None
    error = None
    started = time.process_time()
    try:
        network.run(program.scenario, Run(network, database, case.fixed, faults))
    except BrokenPromiseError as broken:
        damage = str(broken)
    except Exception as other:  # one seed must not end a long measurement
        error = repr(other)
    return Outcome(case, time.process_time() - started, damage, error)


def _inject(
    injector: str, program: Program, network: Network, database: Database
) -> AbstractAsyncContextManager[object]:
    faults = program.faults
    match injector:
        case "random_faults":
            return network.random_faults(
                *faults.kinds, members=faults.members, at_once=faults.at_once, up_to=faults.up_to
            )
        case "random_times":
            return faults_at_random_times(network, faults)
        case "witness":
            return _witnessed(program, network, database)
        case "none":
            return nullcontext()
        case _:
            raise ValueError(f"unknown injector: {injector!r}")


@asynccontextmanager
async def _witnessed(program: Program, network: Network, database: Database) -> AsyncIterator[None]:
    async with anyio.create_task_group() as group:
        group.start_soon(program.witness, network, database)
        yield
    await network.wait_agreed()
