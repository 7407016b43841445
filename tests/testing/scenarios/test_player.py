"""Tests that the scenario player is deterministic, accounts for all steps and reports failures."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from trio_gossip.engine import Engine
from trio_gossip.testing import Checker, Trace
from trio_gossip.testing.scenarios.drawing import random_scenario
from trio_gossip.testing.scenarios.player import play
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Step

ROUGH = 191
"""A seed whose small-cluster scenario has cut links, restarts, storms and hostile packets."""

FEW = (5, 7)


def short(*steps: Step, **changes: object) -> Scenario:
    return Scenario(**{"seed": 1, "seconds": 10.0, "calm": 20.0, "steps": steps, **changes})


def test_playing_a_scenario_twice_gives_the_same_report() -> None:
    scenario = random_scenario(ROUGH, nodes=FEW, gentle=False)
    first, second = play(scenario, checkers=()), play(scenario, checkers=())
    assert first == second
    assert first.digest
    assert sum(first.applied.values()) + sum(first.skipped.values()) == len(scenario.steps)


@pytest.mark.long
def test_checkers_and_tracing_do_not_change_the_run() -> None:
    """Attaching checkers or recording a trace does not change the run."""
    scenario = random_scenario(ROUGH, nodes=FEW, gentle=False)
    trace = Trace()
    assert play(scenario, checkers=()).digest == play(scenario, trace=trace).digest
    assert any(" fault " in line for line in trace.lines())


@pytest.mark.long
def test_different_seeds_give_different_digests() -> None:
    assert play(short()).digest != play(short(seed=2)).digest


@pytest.mark.long
def test_a_seed_replays_byte_for_byte_under_two_hash_seeds_in_two_processes() -> None:
    code = (
        "from trio_gossip.testing.scenarios.drawing import random_scenario\n"
        "from trio_gossip.testing.scenarios.player import play\n"
        "for gentle in (True, False):\n"
        f"    print(play(random_scenario({ROUGH}, nodes={FEW}, gentle=gentle)).digest)"
    )
    found = set()
    for hash_seed in ("1", "2"):
        environment = {
            **os.environ,
            "PYTHONHASHSEED": hash_seed,
            "PYTHONPATH": os.pathsep.join([".", "transports"]),
        }
        done = subprocess.run(
            [sys.executable, "-c", code],
            env=environment,
            capture_output=True,
            text=True,
            check=True,
        )
        found.add(done.stdout)
    ours = [
        play(random_scenario(ROUGH, nodes=FEW, gentle=gentle)).digest for gentle in (True, False)
    ]
    assert found == {"".join(f"{digest}\n" for digest in ours)}


@pytest.mark.long
def test_the_report_counts_applied_and_skipped_steps() -> None:
    crash = Step(at=1.0, kind="crash", names=("n01",))
    report = play(short(crash, Step(at=2.0, kind="pause", names=("n01",), seconds=1.0)))
    assert report.applied == {"crash": 1}
    assert report.skipped == {"pause": 1}
    assert report.nodes == 5
    assert report.node_seconds == pytest.approx(5 * 30.0, rel=0.5)
    assert report.steps > 100
    assert not report.violations
    assert "amplification" in report.idle, "the checker must be idle without unknown senders"
    assert next(iter(report.lines())).startswith("seed 1: 5 members, digest ")


@pytest.mark.long
def test_unfinished_faults_are_undone_before_the_calm_phase() -> None:
    class LinksRestored(Checker):
        name = "look"

        def calm(self) -> None:
            links = self.simulation.links
            if links.faults.is_plain and not links.cut_pairs:
                self.ok()
            else:
                self.wrong(f"{links.faults}")

    steps = (
        Step(at=1.0, kind="restart", names=("n01",), seconds=3000.0),
        Step(at=1.0, kind="heavy-loss", amount=0.3, seconds=3000.0),
        Step(at=2.0, kind="isolated", names=("n02",), seconds=3000.0),
        Step(at=3.0, kind="pause", names=("n03",), seconds=1.5),
    )
    report = play(short(*steps, calm=60.0), checkers=(LinksRestored,))
    assert report.findings.checked["look"] == 1
    assert not report.violations, "all members must have rejoined"


@pytest.mark.long
def test_an_engine_exception_is_reported_as_a_violation(monkeypatch) -> None:
    ping = Engine.ping

    def broken(self: Engine, name: str, **arguments: object) -> object:
        if name == "n02":
            raise ZeroDivisionError("nobody had thought of that")
        return ping(self, name, **arguments)

    monkeypatch.setattr(Engine, "ping", broken)
    report = play(short(Step(at=1.0, kind="ping", names=("n01", "n02"))))
    assert report.broken == ("no-crash",)
    assert "nobody had thought of that" in report.violations[0].text
    assert "\n" not in report.violations[0].text
    assert report.digest


@pytest.mark.long
def test_a_cluster_that_never_forms_is_a_violation(monkeypatch) -> None:
    monkeypatch.setattr(Engine, "join", lambda self, address, *, token, now: [])
    report = play(short(nodes=2), checkers=())
    assert "forming" in report.broken
    assert "agreement" in report.broken


@pytest.mark.long
def test_the_calm_phase_is_extended_up_to_a_limit_while_views_differ(monkeypatch) -> None:
    """Separated members reconnect at random, so the quiet period is extended, up to a limit."""
    step = Step(at=0.0, kind="isolated", names=("n01",), seconds=100.0)
    scenario = Scenario(seed=1, nodes=2, seconds=100.0, calm=1.0, steps=(step,))
    report = play(scenario, checkers=())
    assert not report.violations
    assert report.node_seconds > 2 * 101.0  # the total without the extension
    monkeypatch.setattr("trio_gossip.engine._anti_entropy.rejoin.Rejoin.tick", lambda self: None)
    report = play(scenario, checkers=())
    assert report.broken == ("agreement",)
    assert "n00 lacks n01" in report.violations[0].text
    assert report.node_seconds < 2 * (102.0 + scenario.patience() + 10.0)


@pytest.mark.long
def test_only_a_severe_step_starts_an_excused_period() -> None:
    class Excused(Checker):
        name = "excused"

        def finish(self) -> None:
            self.wrong(f"{self.simulation.excuses.until > 0.0}")

    pause = Step(at=1.0, kind="pause", names=("n03",), seconds=1.5)
    mild = play(short(pause), checkers=(Excused,))
    severe = play(short(Step(at=1.0, kind="ring", seconds=1.0)), checkers=(Excused,))
    assert mild.violations[0].text == "False"
    assert severe.violations[0].text == "True"
