"""Soak test: run many random scenarios on all cores with ``python -m tests.soak``.

``--minutes`` runs fresh seeds until the time is up, and ``--seeds`` runs a fixed number of them.
The final summary lists what was simulated and which faults were injected. Failing runs are shrunk,
printed, and saved for ``trio-gossip simulate --replay FILE``.
"""

from __future__ import annotations

import argparse
import multiprocessing
import signal
import sys
import textwrap
import time
import traceback
from collections import Counter
from contextlib import contextmanager
from itertools import islice
from multiprocessing import resource_tracker
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NoReturn, TypeAlias, get_args

import attrs

from trio_gossip.testing.scenarios.drawing import random_scenario
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.player import Report, play
from trio_gossip.testing.scenarios.scenario import SEED_END, Scenario
from trio_gossip.testing.scenarios.shrinking import shrink
from trio_gossip.testing.simulation.arguments import shown

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence
    from multiprocessing.pool import AsyncResult, Pool

Wire: TypeAlias = Literal["native", "memberlist"]

REPLAY_EVERY: Final = 20
"""Interval between seeds that are run twice, to check that both runs have the same digest."""

SHRUNK_MOST: Final = 5
"""Maximum number of failing runs to shrink and save. For the rest, only the seed is printed."""

JOBS_MOST: Final = 1024
"""Maximum number of worker processes. A larger value is a usage error."""

EXIT_INTERRUPTED: Final = 130
"""Exit code after Ctrl-C, by shell convention."""

RUN_SECONDS_MAX: Final = 300
"""Time after which a run counts as hung. The slowest runs take seconds."""

SAVED: Final = Path("build/soak")
"""Default folder for the shrunk scenarios."""

_PROGRESS_SECONDS: Final = 10.0
_BATCH: Final = 32
_COLUMNS: Final = 100


@attrs.define
class Totals:
    """Statistics summed over all runs."""

    runs: int = 0
    node_seconds: float = 0.0
    steps: int = 0
    applied: Counter[str] = attrs.Factory(Counter[str])
    injected: Counter[str] = attrs.Factory(Counter[str])
    checked: Counter[str] = attrs.Factory(Counter[str])
    failing: list[Report] = attrs.Factory(list[Report])
    unfinished: list[int] = attrs.Factory(list[int])
    interrupted: bool = False

    def add(self, report: Report) -> None:
        """Add the report of one run to the totals."""
        self.runs += 1
        self.node_seconds += report.node_seconds
        self.steps += report.steps
        self.applied.update(report.applied)
        self.injected.update(report.injected)
        self.checked.update(report.findings.checked)
        if report.violations:
            self.failing.append(report)

    def add_unfinished(self, seed: int) -> None:
        """Count a run that gave no report, because it raised, hung or crashed."""
        self.runs += 1
        self.unfinished.append(seed)

    def failed_seeds(self) -> list[int]:
        """Return the seeds that broke a rule or gave no report, in order."""
        return sorted([*self.unfinished, *(report.seed for report in self.failing)])

    def lines(self, seconds: float) -> Iterator[str]:
        """Yield the totals as readable text, wrapped because the lists of kinds are long."""
        for line in self._sentences(seconds):
            yield textwrap.fill(
                line,
                _COLUMNS,
                subsequent_indent="  ",
                break_on_hyphens=False,
                break_long_words=False,
            )

    def _sentences(self, seconds: float) -> Iterator[str]:
        hours = self.node_seconds / 3600.0
        yield (
            f"{self.runs} runs, {hours:.1f} node-hours, {self.steps} steps of simulation"
            f" in {seconds:.0f} s ({hours / max(seconds, 1e-9) * 60.0:.0f} node-hours a minute)"
        )
        yield f"steps of scenarios, by kind: {_by_count(self.applied)}"
        yield f"faults that hit something, by kind: {_by_count(self.injected)}"
        never = [kind for kind in KINDS if not self.applied[kind]]
        yield f"kinds that never came: {', '.join(never) or 'none'}"
        idle = sorted(name for name, count in self.checked.items() if not count)
        yield f"checkers that never had anything to check: {', '.join(idle) or 'none'}"
        seeds = self.failed_seeds()
        yield f"failing seeds: {', '.join(map(str, seeds)) or 'none'}"


def _by_count(counts: Counter[str]) -> str:
    ordered = sorted(counts.items(), key=lambda item: (-item[1], item[0]))
    return ", ".join(f"{name} {count}" for name, count in ordered) or "none"


def run_seed(seed: int, wire: Wire = "native") -> Report:
    """Run the random scenario for ``seed``, twice for some seeds to check determinism."""
    scenario = random_scenario(seed, wire=wire)
    report = play(scenario)
    if seed % REPLAY_EVERY == 0:
        again = play(scenario).digest
        report.findings.checked["determinism"] += 1
        if again != report.digest:
            report.add(0.0, "determinism", f"digest {report.digest}, the second time {again}")
    return report


def fails_like(report: Report) -> Callable[[Scenario], bool]:
    """Return a predicate for scenarios that break the first rule that ``report`` broke."""
    first = report.broken[0]

    def fails(scenario: Scenario) -> bool:
        again = play(scenario)
        if first == "determinism":
            return play(scenario).digest != again.digest
        return first in again.broken

    return fails


def run_seeds(
    seeds: Iterator[int],
    jobs: int,
    end: float,
    print_line: Callable[[str], None],
    wire: Wire = "native",
) -> tuple[Totals, float]:
    """Run seeds in parallel until seeds or time run out; return totals and elapsed seconds."""
    totals = Totals()
    began = printed_at = time.monotonic()
    try:
        with _pool(jobs) as pool:
            while batch := list(islice(seeds, _BATCH * jobs)):
                results = [pool.apply_async(_run_in_worker, (seed, wire)) for seed in batch]
                for seed, result in zip(batch, results, strict=True):
                    _collect(totals, seed, result, print_line)
                    now = time.monotonic()
                    if now - printed_at >= _PROGRESS_SECONDS:
                        printed_at = now
                        hours = totals.node_seconds / 3600.0
                        print_line(
                            f"  {totals.runs} runs, {hours:.0f} node-hours, {now - began:.0f} s"
                        )
                    if now - began >= end:
                        return totals, now - began
    except KeyboardInterrupt:
        totals.interrupted = True
    return totals, time.monotonic() - began


def _run_in_worker(seed: int, wire: Wire) -> Report:
    """Run a seed under an alarm that kills a hung worker, which the pool then replaces."""
    signal.alarm(RUN_SECONDS_MAX)
    try:
        return run_seed(seed, wire)
    finally:
        signal.alarm(0)


def _collect(
    totals: Totals, seed: int, result: AsyncResult[Report], print_line: Callable[[str], None]
) -> None:
    """Wait for one run, add it to the totals, and print it if it failed."""
    try:
        report = result.get(RUN_SECONDS_MAX)
    except multiprocessing.TimeoutError:  # a pool does not report the death of a worker
        totals.add_unfinished(seed)
        print_line(f"seed {seed} hung, or its worker crashed")
    except Exception:
        totals.add_unfinished(seed)
        print_line(f"seed {seed} raised an error:\n{traceback.format_exc()}")
    else:
        totals.add(report)
        if report.violations:
            print_line("\n".join(report.lines()))


@contextmanager
def _pool(jobs: int) -> Generator[Pool]:
    """Yield a pool of workers that leave Ctrl-C to the parent process.

    A terminal sends SIGINT to all of its processes. The workers inherit a mask that blocks it, so
    it cannot interrupt them during start-up either.
    """
    resource_tracker.ensure_running()  # starting it later would unblock the signal
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    try:
        pool = multiprocessing.get_context("spawn").Pool(jobs)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    with pool:
        yield pool


def show_failures(
    totals: Totals, folder: Path, print_line: Callable[[str], None], wire: Wire = "native"
) -> None:
    """Shrink, print and save the first failing runs."""
    for report in sorted(totals.failing, key=lambda report: report.seed)[:SHRUNK_MOST]:
        print_line(f"shrinking seed {report.seed} ...")
        failed_at = min(each.time for each in report.violations if each.checker == report.broken[0])
        scenario = random_scenario(report.seed, wire=wire)
        small = shrink(scenario, fails_like(report), failed_at=failed_at)
        again = play(small)
        path = folder / f"seed-{report.seed}.json"
        what = str(again.violations[0]) if again.violations else str(report.violations[0])
        saved = attrs.evolve(small, about=f"seed {report.seed}: {what}")
        print_line(f"{small.nodes} members, {small.profile}, {small.links}, {dict(small.config)}")
        for step in small.steps:
            print_line(f"  {step}")
        print_line("\n".join(again.lines()))
        try:
            folder.mkdir(parents=True, exist_ok=True)
            saved.save(path)
        except OSError as error:  # a failed write must not lose hours of work
            print_line(f"cannot save {path}: {error.strerror}; the scenario:\n{saved.to_json()}")
        else:
            print_line(f"saved: {path}  (trio-gossip simulate --replay {path})")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command. Return 1 if any run failed, and 130 after Ctrl-C."""
    options = _parser().parse_args(arguments)
    try:
        totals = _soak(options)
    except KeyboardInterrupt:  # before there were any results, or while printing them
        totals = Totals(interrupted=True)
    if totals.interrupted:
        print_line("interrupted")
        return EXIT_INTERRUPTED
    return 1 if totals.failed_seeds() else 0


def _soak(options: argparse.Namespace) -> Totals:
    first: int = options.first
    if first < 0:
        first = time.time_ns() // 1_000_000
    seeds = range(first, min(first + options.seeds, SEED_END) if options.seeds else SEED_END)
    end = float("inf") if options.seeds else 60.0 * options.minutes
    print_line(f"seeds from {first} on, {options.jobs} processes")
    totals, seconds = run_seeds(iter(seeds), options.jobs, end, print_line, options.wire)
    for line in totals.lines(seconds):
        print_line(line)
    if not totals.interrupted:
        try:  # shrinking takes minutes per run, so it is likely to be interrupted
            show_failures(totals, options.save, print_line, options.wire)
        except KeyboardInterrupt:
            totals.interrupted = True
    return totals


def print_line(line: str) -> None:
    """Print a line and flush it, so that it also appears immediately in a pipe."""
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


class _Parser(argparse.ArgumentParser):
    """An argument parser that reports usage errors in one line."""

    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{self.prog}: {' '.join(message.split())}\n")


def _from(
    least: float, kind: type[int | float], most: float = float("inf")
) -> Callable[[str], float]:
    def read(text: str) -> float:
        try:
            value = kind(text)
        except ValueError:
            what = "whole number" if kind is int else "number"
            raise argparse.ArgumentTypeError(f"must be a {what}, not {shown(text)}") from None
        if not least <= value <= most:
            bound = f"at least {least:g}" if not value > most else f"at most {most}"
            raise argparse.ArgumentTypeError(f"must be {bound}, not {shown(value)}")
        return value

    return read


def _parser() -> argparse.ArgumentParser:
    parser = _Parser(prog="soak", description="Run random scenarios and check the invariants.")

    def add(name: str, kind: Callable[[str], object], default: object, about: str) -> None:
        parser.add_argument(f"--{name}", type=kind, default=default, help=about)

    add("minutes", _from(0.0, float), 10.0, "duration, if --seeds is 0 (default 10)")
    add("seeds", _from(0, int), 0, "how many; 0: as many as --minutes allows (default 0)")
    add("first", _from(-1, int, SEED_END - 1), -1, "first seed; -1: from the clock (default -1)")
    cores = multiprocessing.cpu_count()
    add("jobs", _from(1, int, JOBS_MOST), cores, "processes at a time (default: one for each core)")
    add("save", Path, SAVED, "where failing scenarios go (default build/soak)")
    wires = get_args(Wire)
    parser.add_argument(
        "--wire", choices=wires, default=wires[0], help="wire protocol of the members"
    )
    return parser


if __name__ == "__main__":
    sys.exit(main())
