"""Tests that the bound on an idle member's open streams holds its retries, and catches leaks."""

from __future__ import annotations

import pytest

from tests.testing.checkers.proofs import nothing
from trio_gossip.engine._streams.exchanges import Streams
from trio_gossip.testing.checkers.bounds import MemoryBounds
from trio_gossip.testing.scenarios.player import play
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Step

pytestmark = pytest.mark.long

HOSTS_GONE = Scenario(
    seed=1,
    nodes=8,
    seconds=2.0,
    calm=200.0,
    profile="wan",
    config={"wire": "memberlist"},
    steps=tuple(Step(at=1.0, kind="host-gone", names=(name,)) for name in ("n01", "n02", "n03")),
)


def has_too_many_streams(scenario: Scenario) -> bool:
    report = play(scenario, checkers=(MemoryBounds,))
    assert not report.skipped
    return any("streams while idle" in violation.text for violation in report.violations)


def test_dials_that_pile_up_at_a_gone_host_are_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not has_too_many_streams(HOSTS_GONE)
    monkeypatch.setattr(Streams, "cancel", nothing)
    assert has_too_many_streams(HOSTS_GONE)


def test_streams_to_live_members_that_never_end_are_a_violation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    close = Streams.close

    def close_unless_dialled_and_connected(self, exchange, *, drain=False):
        if exchange.accepted or not exchange.connected:
            close(self, exchange, drain=drain)
        else:
            self.keep_idle(exchange, 60.0)

    monkeypatch.setattr(Streams, "close", close_unless_dialled_and_connected)
    assert has_too_many_streams(HOSTS_GONE)
