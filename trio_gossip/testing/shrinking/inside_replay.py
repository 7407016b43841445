"""The plugin that makes a process of pytest replay one test, and write down how that has ended."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.testing.shrinking.failure import FAILURE_ATTRIBUTE, Failure, Passed

if TYPE_CHECKING:
    import pytest

_OVERRIDES: Final[dict[str, object]] = {
    # A replay asks nothing,
    "usepdb": False,
    "trace": False,
    # runs its test whatever earlier runs have left in the cache,
    "lf": False,
    # and leaves the results of the real run alone: JUnit's, pytest-html's and pytest-reportlog's.
    "xmlpath": None,
    "htmlpath": None,
    "report_log": None,
    "pastebin": None,
}
"""The options that a replay changes, by their names in ``config.option``."""


@attrs.frozen
class Order:
    """What a process is to replay.

    Attributes:
        selector: The test, with its seed.
        result_file: The path to which the process writes its result.
    """

    selector: str
    result_file: str

    def to_json(self) -> str:
        """Return the text that :class:`InsideReplay` takes."""
        return json.dumps(attrs.asdict(self))

    def read_result(self) -> Failure | Passed | None:
        """Return how the test has ended, or None if it has not run to its end."""
        try:
            fields = json.loads(Path(self.result_file).read_text(encoding="utf-8"))
        except (FileNotFoundError, ValueError):  # the process may have died while it wrote
            return None
        return Passed() if fields is None else Failure(**fields)


class InsideReplay:
    """The plugin of a replay. It must be created before other plugins read their options."""

    def __init__(self, config: pytest.Config, order: str) -> None:
        self._order = Order(**json.loads(order))
        self._has_failed = False
        config.args[:] = [self._order.selector]
        vars(config.option).update(_OVERRIDES)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Write down the first failure, or else that the test has passed."""
        if report.when != "call" or self._has_failed:
            return  # subtests and reruns give one test several reports
        result_file = Path(self._order.result_file)
        fields = getattr(report, FAILURE_ATTRIBUTE, None)
        self._has_failed = report.failed
        if report.passed or fields is not None:
            result_file.write_text(json.dumps(fields), encoding="utf-8")
        else:
            result_file.unlink(missing_ok=True)
