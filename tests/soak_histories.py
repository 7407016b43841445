"""Play the random histories with new seeds: ``python -m tests.soak_histories [pytest options]``.

A history is a test that takes ``gossip_seed`` or ``gossip_network``, and has the mark ``history``::

    @pytest.mark.history(8, quick=1)
    def test_lists_converge(gossip_seed): ...

It has 8 seeds, which ``tiers.history_seeds`` divides among the tiers. They start at
``--gossip-seed``, which is 0 in the test suite, plus the mark's ``first``. This command plays all
tiers in rounds, each with a new first seed from the clock and new examples for the Hypothesis
properties.
"""

import argparse
import json
import math
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import contextmanager
from pathlib import Path

from tests.project.files import ROOT
from tests.tiers import history_seeds

ROUND_SECONDS_MAX = 2 * 3600
"""Time limit of a round, for a hang outside any test, which pytest's own limit does not cover."""

ROUND_OPTIONS = [
    *("-m", "(history or hypothesis) and not peers"),
    "--continue-on-collection-errors",
    "--max-worker-restart=100",
]


class Summary:
    """The outcomes of each part of a soak, and a line with a command for each failure."""

    def __init__(self):
        self.counts = defaultdict(Counter)
        self.failures = []
        self.interrupted = False

    def add_failure(self, line):
        """Print a failure now, and keep it for the end."""
        self.failures.append(line)
        print(line, flush=True)

    def exit_code(self):
        """Return 1 if anything failed, and otherwise 130 after Ctrl-C."""
        if self.failures:
            return 1
        return 130 if self.interrupted else 0


@contextmanager
def summarized():
    """Yield a summary, and print it however the block ends."""
    summary = Summary()
    try:
        yield summary
    except KeyboardInterrupt:
        summary.interrupted = True
        print("interrupted")
    finally:
        print("\n== totals")
        for part, counts in summary.counts.items():
            print(f"{part}: {_counted(counts)}")
        print(f"== failures: {len(summary.failures)}", *summary.failures, sep="\n", flush=True)


def _counted(counts):
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in ("passed", "failed", "skipped"))


def parametrize_history(metafunc):
    """Give a history its seeds, unless ``--gossip-seeds`` asks for another number of them."""
    mark, option = metafunc.definition.get_closest_marker("history"), metafunc.config.getoption
    if mark is not None and int(option("--gossip-seeds")) == 1:
        (count,) = mark.args
        first = int(option("--gossip-seed")) + mark.kwargs.get("first", 0)
        seeds = history_seeds(range(first, first + count), mark.kwargs.get("quick", count))
        metafunc.parametrize("gossip_seed", seeds, ids=lambda seed: f"seed={seed}")


def history_files():
    """Return the files with random tests, because collecting the whole suite is slow."""
    uses = re.compile(r"\bmark\.history\b|\b(from|import) hypothesis\b")
    files = sorted((ROOT / "tests").rglob("test_*.py"))
    return [path for path in files if uses.search(path.read_text())]


def play_round(summary, first, options, until=math.inf):
    """Play each random test with seeds from ``first``, starting none after Unix time ``until``.

    Return False if pytest has failed before its first test, as it would in every further round.
    """
    pytest = [sys.executable, "-m", "pytest", f"--gossip-seed={first}", "--hypothesis-profile=soak"]
    command = [*pytest, *ROUND_OPTIONS, *options]
    print(f"starting a round with seeds from {first}", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        results = Path(folder, "results")
        results.touch()
        plugin = ["-p", "tests.soak_results", f"--soak-results={results}", f"--soak-until={until}"]
        try:
            code = subprocess.run(
                [*command, *plugin, "-q", "--no-summary", *history_files()],
                cwd=ROOT,
                timeout=ROUND_SECONDS_MAX,
            ).returncode
        except subprocess.TimeoutExpired:
            summary.add_failure(f"pytest did not end: {shlex.join(command)}")
            return True
        finally:  # also after Ctrl-C
            counts = _add_results(summary, results, pytest)
            print(f"seeds from {first}: {_counted(counts)}", flush=True)
    is_explained = code == 1 and counts["failed"] > 0
    if code != 0 and not is_explained:
        summary.add_failure(f"pytest exited with {code}: {shlex.join(command)}")
    return code == 0 or counts.total() > 0


def _add_results(summary, results, pytest):
    """Add the file of a round's results to the summary, and return the count of each outcome."""
    # A failed teardown follows the test's own result, and replaces it.
    outcomes = dict(json.loads(line) for line in results.read_text().splitlines())
    for test, outcome in outcomes.items():
        if outcome == "failed":
            summary.add_failure(f"failed: {shlex.join([*pytest, test])}")
    counts = Counter(outcomes.values())
    summary.counts["histories and properties"].update(counts)
    return counts


def play_rounds(summary, minutes, options):
    """Play one whole round, so that every test is reached, and then more until the time is up."""
    end = time.time() + 60.0 * minutes
    can_start = play_round(summary, time.time_ns() // 1_000_000, options)
    while can_start and time.time() < end:
        can_start = play_round(summary, time.time_ns() // 1_000_000, options, until=end)


def main(arguments=None):
    """Play rounds until the time is up, and return the summary's exit code."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0], allow_abbrev=False)
    parser.add_argument("--minutes", type=float, default=10.0, help="duration (default 10)")
    options, for_pytest = parser.parse_known_args(arguments)
    with summarized() as summary:
        play_rounds(summary, options.minutes, for_pytest)
    return summary.exit_code()


if __name__ == "__main__":
    sys.exit(main())
