"""Count the mistakes that random_faults finds, beside faults at random times.

Each program in finding/programs/ has one mistake, and a fixed twin. The
project wrote them, with mistakes that the manual warns of. A program declares
the faults that it should survive, and runs in the test kit for each seed.

Injectors:
  - random_faults: The test kit's own.
  - random_times: One fault after another, of the same kinds and limits. Each
    begins up to 3 s after the recovery from the last. Its duration is drawn
    on a logarithmic scale, from 0.1 s to the limit.
  - witness: The faults that each program names as revealing its mistake.
  - none: No faults, so nothing should fail.

Columns:
  - first, failing: The first seed with which the faulty version breaks its
    promise, and the number of such seeds.
  - errors: Seeds with which the faulty version fails in another way, as when
    most requests fail. They are not counted as findings.
  - false: Seeds with which the fixed twin fails in any way.
  - CPU s: The mean CPU time of a seed, over both versions.
"""

from __future__ import annotations

import argparse
import logging
import statistics
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor

from common import harness
from finding.runs import INJECTORS, PROGRAMS, Case, Outcome, play

BUDGETS = (10, 100)
"""Numbers of seeds for which the found mistakes are totalled."""
ROW = "{:<28}{:>7}{:>9}{:>8}{:>7}{:>8}"


def main() -> None:
    options = parse_options()
    harness.describe_run("finding", vars(options))

    with ProcessPoolExecutor(options.processes, initializer=silence_members) as pool:
        for injector in options.injectors:
            outcomes = {}
            for program in options.programs:
                harness.print_note(f"{injector}, {program}")
                outcomes[program] = list(pool.map(play, list_cases(program, injector, options)))
            print_table(injector, outcomes, options)
    harness.finish()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seeds", type=int, default=100, help="runs of each version")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS, default=PROGRAMS, metavar="NAME")
    parser.add_argument(
        "--injectors", nargs="+", choices=INJECTORS, default=["random_faults", "random_times"]
    )
    parser.add_argument("--only-faulty", action="store_true", help="skip the fixed twins")
    parser.add_argument(
        "--no-notes", action="store_true", help="keep the database's statements out of the story"
    )
    parser.add_argument("--processes", type=int, default=1, help="seeds to run at the same time")
    parser.add_argument("--quick", action="store_true", help="one seed, as a smoke test")
    options = parser.parse_args()
    if options.quick:
        options.seeds = 1
    if options.seeds < 1 or options.processes < 1:
        parser.error("--seeds and --processes must be at least 1")
    return options


def silence_members() -> None:
    logging.disable(logging.CRITICAL)


def list_cases(program: str, injector: str, options: argparse.Namespace) -> list[Case]:
    versions = [False] if options.only_faulty else [False, True]
    seeds = range(options.first_seed, options.first_seed + options.seeds)
    return [
        Case(program, injector, fixed, seed, notes=not options.no_notes)
        for fixed in versions
        for seed in seeds
    ]


def print_table(
    injector: str, outcomes: dict[str, list[Outcome]], options: argparse.Namespace
) -> None:
    print(f"\n{injector}")
    print(ROW.format("", "first", "failing", "errors", "false", "CPU s"))
    for program, runs in outcomes.items():
        seeds = finding_seeds(runs)
        false = "-" if options.only_faulty else len(false_failures(runs))
        cells = (min(seeds, default="-"), len(seeds), len(other_errors(runs)), false)
        print(ROW.format(program, *cells, f"{mean_cpu_seconds(runs):.2f}"))

    print()
    budgets = {budget for budget in BUDGETS if budget < options.seeds} | {options.seeds}
    for budget in sorted(budgets):
        end = options.first_seed + budget
        found = sum(any(seed < end for seed in finding_seeds(runs)) for runs in outcomes.values())
        print(f"found within {budget} seeds: {found} of {len(outcomes)}")

    all_runs = [run for runs in outcomes.values() for run in runs]
    if not options.only_faulty:
        print(f"false failures of fixed twins: {len(false_failures(all_runs))}")
    print(f"CPU time per seed: {mean_cpu_seconds(all_runs):.2f} s", flush=True)
    for run in [*false_failures(all_runs), *other_errors(all_runs)]:
        version = "fixed" if run.case.fixed else "faulty"
        print(f"{run.case.program}, {version}, seed {run.case.seed}: {run.damage or run.error}")


def finding_seeds(runs: Sequence[Outcome]) -> list[int]:
    return [run.case.seed for run in runs if not run.case.fixed and run.damage]


def other_errors(runs: Sequence[Outcome]) -> list[Outcome]:
    return [run for run in runs if not run.case.fixed and run.error]


def false_failures(runs: Sequence[Outcome]) -> list[Outcome]:
    return [run for run in runs if run.case.fixed and (run.damage or run.error)]


def mean_cpu_seconds(runs: Sequence[Outcome]) -> float:
    return statistics.fmean(run.cpu_seconds for run in runs)


if __name__ == "__main__":
    main()
