"""What is known of an area so far. Each finding is a line of a file, so a run can be resumed."""

from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple


class Survey(NamedTuple):
    """One run of a test without a removal.

    Attributes:
        version: A hash of the test's file. A test is surveyed and tried again when that changes.
        decisive: The names of the conditions whose removal would have changed this run. A test
            that has failed has none.
    """

    version: str
    seconds: float
    decisive: list[str]


class Results:
    """The findings for one area.

    Attributes:
        planted: The conditions that existed when the first tests were surveyed.
        surveys: The survey of each test.
        tried: For each condition, the tests that pass without it, each with its version.
        caught: For each condition, the test that fails without it.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.reload()

    def reload(self) -> None:
        """Read the file again, because forked processes append to it."""
        self.planted: set[str] = set()
        self.surveys: dict[str, Survey] = {}
        self.tried: dict[str, set[tuple[str, str]]] = defaultdict(set)
        self.caught: dict[str, str] = {}
        text = self._path.read_text() if self._path.exists() else ""
        for line in text.splitlines():
            self._apply(*json.loads(line))

    def add(self, kind: str, name: str, finding: object) -> None:
        """Save a finding for the attribute that ``kind`` names."""
        with self._path.open("a") as file:
            file.write(json.dumps([kind, name, finding]) + "\n")
        self._apply(kind, name, finding)

    def _apply(self, kind, name, finding) -> None:
        if kind == "planted":
            self.planted = set(finding)
        elif kind == "survey":
            self.surveys[name] = Survey(*finding)
        elif kind == "tried":
            self.tried[name].update(map(tuple, finding))
        else:
            self.caught[name] = finding
