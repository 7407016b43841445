"""``trio-gossip simulate --replay``, and the reporting of checker results."""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path

import attrs
import pytest

from tests.cli.processes import environment, refusal, run, run_to_end
from trio_gossip.testing import Checker
from trio_gossip.testing.checkers import catalogue
from trio_gossip.testing.scenarios.drawing import random_scenario
from trio_gossip.testing.scenarios.player import play
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Step

CALM = Scenario(seed=5, nodes=4, seconds=5.0, calm=2.0, about="nothing\nhappens")
SMALL = ("--nodes", "4", "--kill", "1", "--seed", "7")


class Complainer(Checker):
    """A checker that always reports a violation."""

    name = "complainer"

    def finish(self) -> None:
        for number in range(12):
            self.wrong(f"number {number}")


class Idler(Checker):
    """A checker that never has anything to check."""

    name = "idler"


simulate = partial(run, "simulate")
refused = partial(refusal, "simulate", "--replay")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "scenario.json"
    CALM.save(path)
    return path


@pytest.fixture
def complainers(monkeypatch):
    both = (Complainer, Idler)
    monkeypatch.setattr("trio_gossip.testing.checkers.catalogue.ALL", both)
    monkeypatch.setattr(catalogue.attach, "__defaults__", (both,))


# -- replay -----------------------------------------------------------------------------


@pytest.mark.long
def test_a_replay_reproduces_the_digest_and_writes_html_and_trace(file, tmp_path):
    page, trace = tmp_path / "out.html", tmp_path / "out.trace"
    result = simulate("--replay", file, "--html", page, "--trace", trace)
    assert result.exit_code == 0, result.output
    digest = play(CALM).digest
    assert result.stdout.splitlines()[-1] == f"digest: {digest}"
    assert "nothing happens" in result.stdout, "the description must be printed on one line"
    assert "passed: no rule was broken" in result.stdout
    assert digest in page.read_text()
    assert " start    n00 " in trace.read_text()
    record = json.loads(simulate("--replay", file, "--json").stdout)
    assert (record["passed"], record["nodes"], record["seed"]) == (True, 4, 5)
    assert (record["digest"], record["steps_done"]) == (digest, {})


@pytest.mark.long
@pytest.mark.sockets
def test_a_scenario_with_faults_is_the_same_under_two_hash_seeds(tmp_path):
    path = tmp_path / "scenario.json"
    scenario = random_scenario(5, gentle=False)
    scenario.save(path)
    first, second = (
        run_to_end(
            *("simulate", "--replay", str(path), "--no-check"),
            env=environment() | {"PYTHONHASHSEED": seed},
        )
        for seed in ("1", "2")
    )
    assert first.stdout == second.stdout
    applied = re.search(r"^steps done +(.+)$", first.stdout, re.MULTILINE)[1]
    done = sum(int(count) for count in re.findall(r"\d+", applied))
    assert 0 < done <= len(scenario.steps)


@pytest.mark.long
def test_exceeding_the_html_member_limit_during_a_run_is_an_error(file, tmp_path, monkeypatch):
    """A scenario may start additional members during the run."""
    monkeypatch.setattr("trio_gossip.testing.page.document.NODES_MAX", 4)
    storm = Step(at=1.0, kind="join-storm", names=("n00",), amount=2.0, seconds=1.0)
    attrs.evolve(CALM, steps=(storm,)).save(file)
    result = simulate("--replay", file, "--html", tmp_path / "out.html")
    assert result.exit_code == 2
    assert "trio-gossip: --html: a page shows 1 to 4 members, not 6" in result.stderr


BAD_FILES = [
    ("{", "not JSON"),
    ("[]", "not a scenario"),
    ('{"scenario": 99, "seed": 1}', "unsupported scenario format 99"),
    ('{"scenario": 1}', "missing field 'seed'"),
    ('{"scenario": 1, "seed": "x"}', "seed must be a whole number"),
    ('{"scenario": 1, "seed": 1, "nodes": 0}', "nodes must be from 1 to"),
    ('{"scenario": 1, "seed": 1, "moon": 0}', "unknown field 'moon'"),
    ('{"scenario": 1, "seed": 1, "steps": [{"at": 1, "kind": "x"}]}', "unknown kind of step"),
    ("\ufffd\x1b[2J", "not JSON"),
]


@pytest.mark.parametrize(("text", "part"), BAD_FILES)
def test_an_invalid_scenario_file_gives_a_one_line_error(tmp_path, text, part):
    path = tmp_path / "scenario.json"
    path.write_text(text)
    assert part in refused(path)


@pytest.mark.parametrize("path", ["/nowhere.json", "/", "a\0b", "\x1b[2J"])
def test_an_unreadable_scenario_file_gives_a_one_line_error(path):
    assert "--replay" in refused(path)


@pytest.mark.parametrize(
    "options",
    [("--nodes", "3"), ("--kill", "3"), ("--loss", "0"), ("--seed", "0"), ("--seconds", "9")],
)
def test_scenario_options_cannot_be_combined_with_replay(file, options):
    assert f"{options[0]} cannot be combined with --replay" in refused(file, *options)


def test_html_is_rejected_before_a_large_scenario_is_played(tmp_path):
    path = tmp_path / "scenario.json"
    Scenario(seed=1, nodes=301).save(path)
    found = refused(path, "--html", tmp_path / "out.html")
    assert "--html shows at most 300 members, not 301" in found


# -- checkers ---------------------------------------------------------------------------


@pytest.mark.long
def test_checking_does_not_change_the_digest_and_idle_checkers_are_listed():
    result = simulate(*SMALL)
    assert result.exit_code == 0
    assert re.search(r"^rules +\d\d checked, no violations$", result.stdout, re.MULTILINE)
    idle = re.search(r"\nnothing to check +for \d+: (.+?)\n\n", result.stdout, re.DOTALL)[1]
    assert "broadcast-once" in idle, "its checker must be idle in a run without broadcasts"
    assert "detection-bound" not in idle
    unchecked = simulate(*SMALL, "--no-check")
    assert result.stdout.splitlines()[-1] == unchecked.stdout.splitlines()[-1]
    assert re.search(r"^rules +not checked$", unchecked.stdout, re.MULTILINE)
    assert json.loads(simulate(*SMALL, "--no-check", "--json").stdout)["violations"] is None


@pytest.mark.long
@pytest.mark.usefixtures("complainers")
def test_a_violation_is_reported_with_exit_code_1():
    result = simulate(*SMALL)
    assert result.exit_code == 1
    assert "failed: all survivors agree, but a rule was broken" in result.stdout
    assert "1 checked, 12 violations" in result.stdout
    assert result.stdout.count("complainer: number") == 8
    assert "and 4 more" in result.stdout
    assert re.search(r"^nothing to check +for 1: idler$", result.stdout, re.MULTILINE)
    assert json.loads(simulate(*SMALL, "--json").stdout)["passed"] is False


@pytest.mark.long
@pytest.mark.usefixtures("complainers")
def test_a_replay_without_checks_does_not_report_a_pass(file):
    result = simulate("--replay", file, "--no-check")
    assert result.exit_code == 0
    assert re.search(r"^rules +not checked$", result.stdout, re.MULTILINE)
    assert "ended: no rules were checked, but all members agree" in result.stdout
    assert "passed" not in result.stdout
    record = json.loads(simulate("--replay", file, "--no-check", "--json").stdout)
    assert (record["checked"], record["nothing_to_check"]) == (None, None)
    assert record["violations"] == [], "the player's own checks must still be reported"


@pytest.mark.long
def test_a_replay_without_checks_still_fails_if_the_cluster_never_forms(file, monkeypatch):
    monkeypatch.setattr("trio_gossip.testing.simulation.simulation.Simulation.agree", never)
    monkeypatch.setattr("trio_gossip.testing.scenarios.player.FORM_SECONDS", 1.0)
    monkeypatch.setattr(Scenario, "patience", lambda self: 1.0)
    result = simulate("--replay", file, "--no-check")
    assert result.exit_code == 1
    assert "forming: the cluster never formed" in result.stdout
    assert "failed: the run did not complete correctly" in result.stdout


def never(*_, **__) -> bool:
    return False


@pytest.mark.long
@pytest.mark.usefixtures("complainers")
@pytest.mark.parametrize("replayed", [True, False])
def test_violations_appear_in_the_report_and_with_the_description_in_the_html(
    file, tmp_path, replayed
):
    page = tmp_path / "out.html"
    options = ("--replay", file) if replayed else SMALL
    result = simulate(*options, "--html", page)
    assert result.exit_code == 1
    assert "a rule was broken" in result.stdout
    assert "complainer: number 7" in result.stdout
    found = json.loads(re.search(r'id="data">(.*?)</script>', page.read_text(), re.DOTALL)[1])
    assert found["about"] == ("nothing happens" if replayed else "")
    assert found["broken"] == len(found["breaches"]) == 12
    assert found["breaches"][7][1] == "violation: complainer: number 7"
