"""Tests that the budgets for an idle member's streams hold its retries, and catch leaks."""

from __future__ import annotations

import pytest

from tests.testing.checkers.proofs import nothing
from trio_gossip.engine._anti_entropy.rejoin import Rejoin
from trio_gossip.engine._streams.exchanges import Streams
from trio_gossip.testing.checkers.bounds import MemoryBounds
from trio_gossip.testing.checkers.traffic import Quiescence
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


def test_retries_that_never_back_off_are_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    crash = Step(at=1.0, kind="crash", names=("n01",))
    config = {"wire": "memberlist"}
    scenario = Scenario(seed=1, nodes=4, seconds=2.0, calm=60.0, config=config, steps=(crash,))
    assert not play(scenario, checkers=(Quiescence,)).violations

    def at_once(self, address, lost):
        lost.at = self._context.now

    monkeypatch.setattr(Rejoin, "_set_next", at_once)
    assert "idle seconds" in play(scenario, checkers=(Quiescence,)).violations[0].text
