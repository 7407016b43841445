"""The pytest plugin that tries the removals, in the copy of the project.

It first runs each test once, to learn which conditions are decisive in it. For each condition it
then runs those tests in a fork without the condition, the most promising first, until one fails.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections import Counter, defaultdict
from contextlib import contextmanager, nullcontext
from functools import cache, partial
from hashlib import blake2b
from pathlib import Path

from tests.guards.results import Results
from tests.mutants.forking import first_failing, skip_shrinking, words

PLAN = Path("guards-plan.json")
RESULTS = Path("guards-results.jsonl")
SURVIVORS = Path("guards-survivors.txt")

SURVEY_SECONDS = 60
"""The CPU time after which a test is left out."""

OVERHEAD_SECONDS = 0.005
"""What pytest spends on a test beyond the time of its survey."""


@cache
def version_of(path: Path) -> str:
    return blake2b(path.read_bytes(), digest_size=6).hexdigest()


class Trials:
    """The trials of one area."""

    def __init__(self, items) -> None:
        plan = json.loads(PLAN.read_text())
        self.conditions = plan["conditions"]
        self.seconds = plan["seconds"]
        self.only = plan["only"]
        self.only_commented = plan["commented"]
        self.items = items
        self.results = Results(RESULTS)
        self.switch = sys.modules["sitecustomize"]
        self.tests_of = defaultdict(list)
        """The passing tests in which each condition is decisive."""

    def survey(self) -> None:
        """Run each test that is new or has changed. A failure ends a fork, so fork again."""
        if not self.results.surveys:
            self.results.add("planted", "", [condition["name"] for condition in self.conditions])
        while items := [item for item in self.items if not self._is_surveyed(item)]:
            print(f"surveying {len(items)} tests", flush=True)
            failed = first_failing(items, self._surveying)
            if failed is not None:
                print(f"left out, because it fails as it is: {failed.nodeid}", flush=True)
                self.results.add("survey", failed.nodeid, (version_of(failed.path), 0, []))
            self.results.reload()
        for item in self.items:
            for name in self.results.surveys[item.nodeid].decisive:
                self.tests_of[name].append(item)

    def _is_surveyed(self, item) -> bool:
        survey = self.results.surveys.get(item.nodeid)
        return survey is not None and survey.version == version_of(item.path)

    @contextmanager
    def _surveying(self, item):
        """Save the survey of a test, if it passes."""
        self.switch.decisive.clear()
        began = time.monotonic()
        cpu_began = time.process_time()
        yield SURVEY_SECONDS
        # Wall time counts for little, since it depends on what else the machine is doing.
        seconds = time.process_time() - cpu_began + (time.monotonic() - began) / 10
        names = [self.conditions[number]["name"] for number in self.switch.decisive.copy()]
        self.results.add("survey", item.nodeid, (version_of(item.path), seconds, names))

    def try_removal(self, number: int) -> None:
        """Run the most promising tests without a condition, unless the result is known."""
        condition = self.conditions[number]
        name = condition["name"]
        tried = self.results.tried[name]
        items = [item for item in self._choose(condition) if self._identity(item) not in tried]
        while items and name not in self.results.caught:
            failed = first_failing(items, partial(self._without, number))
            done = items if failed is None else items[: items.index(failed) + 1]
            items = items[len(done) :]
            # A test that fails with the condition too, as on a busy machine, proves nothing.
            if failed is not None and first_failing([failed], self._as_it_is) is None:
                self.results.add("caught", name, failed.nodeid)
            else:
                self.results.add("tried", name, [self._identity(item) for item in done])

    def _without(self, number: int, item):
        self.switch.removed = number
        os.environ["GUARDS_REMOVED"] = str(number)
        return self._as_it_is(item)

    def _as_it_is(self, item):
        return nullcontext(2 + 5 * self._seconds_of(item))

    def _identity(self, item) -> tuple[str, str]:
        return item.nodeid, version_of(item.path)

    def _seconds_of(self, item) -> float:
        return self.results.surveys[item.nodeid].seconds + OVERHEAD_SECONDS

    def _choose(self, condition) -> list:
        """Return as many tests as fit into the time: quick ones that are named like the comment."""
        own_words = words(f"{condition['name']} {condition['comment']}")
        cases = Counter()

        def cost(item) -> float:
            function = item.nodeid.partition("[")[0]
            cases[function] += 1  # a further case of one function is less likely to differ
            likeness = 1 + len(words(function) & own_words)
            return self._seconds_of(item) * cases[function] / likeness**3

        chosen = []
        seconds = 0.0
        for item in sorted(self.tests_of[condition["name"]], key=cost):
            if seconds < self.seconds:
                chosen.append(item)
                seconds += self._seconds_of(item)
        return chosen

    def describe_survivor(self, condition) -> str:
        tests = self.tests_of[condition["name"]]
        tried = self.results.tried[condition["name"]]
        passed = sum(self._identity(item) in tried for item in tests)
        verdict = f"passes {passed} of the {len(tests)} tests" if tests else "is never decisive"
        if condition["name"] not in self.results.planted:
            verdict += "; it is newer than the survey, so try FRESH=1"
        path, _, code = condition["name"].partition(" ")
        comment = f"\n    # {condition['comment']}" if condition["comment"] else ""
        return f"{path}:{condition['line']} {code}\n    {verdict}{comment}"

    def run(self) -> None:
        """Try all removals, and list the survivors."""
        self.survey()
        survivors = []
        chosen = [
            (number, condition)
            for number, condition in enumerate(self.conditions)
            if re.search(self.only, condition["name"])
            and (condition["comment"] or not self.only_commented)
        ]
        for number, condition in chosen:
            self.try_removal(number)
            if condition["name"] not in self.results.caught:
                survivors.append(self.describe_survivor(condition))
                print(survivors[-1], flush=True)
        total = f"{len(chosen) - len(survivors)} of {len(chosen)} removals are caught"
        SURVIVORS.write_text("\n".join([*survivors, total, ""]))
        print(f"{total}; the list is in {SURVIVORS.resolve()}")


def pytest_runtestloop(session):
    if session.testsfailed:
        raise session.Interrupted("a module of tests could not be imported")
    skip_shrinking()
    Trials(session.items).run()
    return True
