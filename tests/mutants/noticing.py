"""Mutation testing: find a test that detects each mutant.

``make mutants`` runs this module, and ``noticed.json`` records the test for each mutant. It fails
if no test detects a mutant, or if a mutant crashes in its own code.

pytest collects the protocol tests once. For each mutant the process applies it and forks, and the
child runs tests until one fails. It starts with the test that detected the mutant last
time, followed by the tests whose names and imports best match the mutant's description and patches.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import nullcontext
from pathlib import Path

from tests.mutants import CATALOGUE
from tests.mutants.forking import first_failing, skip_shrinking, words

NOTICED = Path(__file__).with_name("noticed.json")
TESTS = (
    "tests/engine",
    "tests/services",
    "tests/codec",
    "tests/model",
    "tests/util",
    "tests/runtime/finding",
    *(f"tests/testing/{each}" for each in ("simulation", "checkers", "scenarios")),
)
NOT_QUICK = ("slow", "long", "peers")
QUICK = " and ".join(f"not {mark}" for mark in NOT_QUICK)
"""The marker expression of ``make test``."""
SECONDS = 100
"""CPU time per test. A test that needs more is assumed to hang because of the mutant."""
RESULT = "mutant tried: "
"""The start of each line in which a worker reports on a mutant."""


class Noticing:
    """A pytest plugin that tests one worker's mutants, and prints the test that detects each."""

    def __init__(self, names: list[str]) -> None:
        self.names = names

    def pytest_runtestloop(self, session):
        skip_shrinking()
        known = json.loads(NOTICED.read_text()) if NOTICED.exists() else {}
        alike = Likeness(session.items)
        for mutant in CATALOGUE:
            if mutant.name in self.names:
                items = alike.ordered(mutant)
                items.sort(key=lambda item: item.nodeid != known.get(mutant.name))
                test, crash = try_mutant(mutant, items)
                print(f"\n{RESULT}{json.dumps([mutant.name, test, crash])}", flush=True)
        return True


def try_mutant(mutant, items):
    """Return the id of the first test that fails, and the mutant's first crash; "" for none."""
    # The tests run in a fork, which is killed if it hangs, so each crash goes to a file at once.
    with tempfile.TemporaryFile("w+") as crashes, mutant.applied() as patch:
        patch.on_crash = lambda error: print(repr(error), file=crashes, flush=True)
        failed = first_failing(items, lambda _: nullcontext(SECONDS))
        crashes.seek(0)
        crash = crashes.readline().strip()
    test = failed.nodeid if failed else ""
    return test, crash


class Likeness:
    """A ranking of tests by the rare words that their names and imports share with a mutant."""

    def __init__(self, items):
        texts = {item.path: item.path.read_text() for item in items}
        imports = {
            path: words(" ".join(re.findall(r"^from.*(?:\n    .*)*", text, re.MULTILINE)))
            for path, text in texts.items()
        }
        self.words = [(item, words(item.name) | imports[item.path]) for item in items]
        counts = Counter(word for _, found in self.words for word in found)
        self.worth = {word: math.log(len(items) / count) for word, count in counts.items()}

    def ordered(self, mutant):
        """Return all tests, ordered by how likely they are to detect ``mutant``."""
        with mutant.applied() as patch:
            changed = (f"{getattr(owner, '__name__', '')} {name}" for owner, name in patch.changed)
            own = words(f"{mutant.name} {mutant.description} {' '.join(changed)}")

        def likeness(each):
            return sum(self.worth[word] for word in each[1] & own)

        return [item for item, _ in sorted(self.words, key=likeness, reverse=True)]


def pytest_configure(config):
    if "MUTANTS" in os.environ:
        config.pluginmanager.register(Noticing(os.environ["MUTANTS"].split()))


def main() -> int:
    parser = argparse.ArgumentParser(description="Which planted bugs do the tests notice?")
    parser.add_argument("names", nargs="*", help="bugs to try (default: all)")
    parser.add_argument("--jobs", type=int, default=2)
    options = parser.parse_args()
    every = [mutant.name for mutant in CATALOGUE]
    unknown = set(options.names) - set(every)
    if unknown:
        parser.error(f"there is no planted bug named {', '.join(sorted(unknown))}")
    names = options.names or every
    command = [sys.executable, "-m", "pytest", "-q", "-s", "-p", __spec__.name]
    command += ["-m", QUICK]
    workers = [
        subprocess.Popen(
            [*command, *TESTS],
            env=os.environ | {"MUTANTS": " ".join(names[number :: options.jobs])},
            stdout=subprocess.PIPE,
            text=True,
        )
        for number in range(options.jobs)
    ]
    return report(names, read_results(workers))


def read_results(workers):
    """Yield the name, the failed test and the crash of each mutant that the workers try."""
    for worker in workers:
        other_lines = []
        with worker:
            for line in worker.stdout:
                if line.startswith(RESULT):
                    yield json.loads(line.removeprefix(RESULT))
                else:
                    other_lines.append(line)
        if worker.returncode:  # such as after a mutant that cannot be applied
            print("".join(other_lines).strip())


def report(names, results) -> int:
    """Print and record the results. Return 1 unless all of these mutants are noticed."""
    found = {}
    for name, test, crash in results:
        if crash:
            found[name] = ""
            print(f"{name}: CRASHES IN ITS OWN CODE: {crash}", flush=True)
        else:
            found[name] = test
            print(f"{name}: {test or 'NOT NOTICED'}", flush=True)
    missed = sorted(set(names) - {name for name, test in found.items() if test})
    print(f"{len(names) - len(missed)} of {len(names)} planted bugs are noticed")
    known = json.loads(NOTICED.read_text()) if NOTICED.exists() else {}
    known |= found
    every = {mutant.name for mutant in CATALOGUE}
    kept = {name: known[name] for name in sorted(known) if known[name] and name in every}
    NOTICED.write_text(json.dumps(kept, indent=1) + "\n")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
