"""Run every part of the soak: ``python -m tests.soak_all [pytest options]``.

The histories and properties come first, and then simulated clusters in each wire format. A failure
stops none of them. One summary at the end lists the totals and the failures of all parts.
"""

import argparse
import itertools
import shlex
import sys
import time
from typing import get_args

from tests import soak, soak_histories


def play_clusters(summary, wire, minutes, jobs):
    """Simulate clusters with new seeds, add the results to ``summary``, and return them."""
    first = time.time_ns() // 1_000_000
    part = f"{wire} clusters"
    soak.print_line(f"{part}, seeds from {first}")
    seeds = itertools.count(first)
    totals, seconds = soak.run_seeds(seeds, jobs, 60.0 * minutes, soak.print_line, wire)
    soak.print_line("\n".join(totals.lines(seconds)))

    failed = totals.failed_seeds()
    summary.counts[part].update(passed=totals.runs - len(failed), failed=len(failed))
    command = [sys.executable, "-m", "tests.soak", f"--wire={wire}", "--jobs=1", "--seeds=1"]
    for seed in failed:
        summary.add_failure(f"seed {seed} failed: {shlex.join(command)} --first={seed}")
    if totals.interrupted:
        raise KeyboardInterrupt
    return totals


def main(arguments=None):
    """Run the command. Return 1 if anything failed, and otherwise 130 after Ctrl-C."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0], allow_abbrev=False)
    parser.add_argument("--minutes", type=float, default=10.0, help="for the histories")
    parser.add_argument("--cluster-minutes", type=float, default=10.0, help="for all clusters")
    parser.add_argument("--jobs", type=int, default=2, help="processes at a time")
    options, for_pytest = parser.parse_known_args(arguments)
    wires = get_args(soak.Wire)
    minutes = options.cluster_minutes / len(wires)

    with soak_histories.summarized() as summary:
        soak_histories.play_rounds(summary, options.minutes, [f"-n{options.jobs}", *for_pytest])
        played = {wire: play_clusters(summary, wire, minutes, options.jobs) for wire in wires}
        # Shrinking takes minutes for each failure, so it waits until everything has been played.
        for wire, totals in played.items():
            soak.show_failures(totals, soak.SAVED, soak.print_line, wire)
    return summary.exit_code()


if __name__ == "__main__":
    sys.exit(main())
