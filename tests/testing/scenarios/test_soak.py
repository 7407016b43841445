"""Tests of the soak runner: many seeds, totals, and the handling of a failing seed."""

from __future__ import annotations

import multiprocessing
import os
import random
import signal
import subprocess
import sys
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from tests import soak
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.player import Report
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.sealed import NativeSeal
from trio_gossip_transports import Keyring

SHORT_RUNS = "77"
"""The first of two seeds whose scenarios are small."""


@pytest.mark.long
def test_fixed_seeds_are_played_and_counted(capsys, tmp_path) -> None:
    done = soak.main(
        ["--seeds", "2", "--first", SHORT_RUNS, "--jobs", "1", "--save", str(tmp_path / "saved")]
    )
    out = capsys.readouterr().out
    assert done == 0, out
    assert out.startswith(f"seeds from {SHORT_RUNS} on, 1 processes\n")
    assert "2 runs, " in out
    assert "failing seeds: none" in out
    assert "checkers that never had anything to check: " in out
    assert not (tmp_path / "saved").exists()


def test_zero_minutes_succeeds_and_prints_the_clock_derived_first_seed(
    capsys, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(soak.time, "time_ns", lambda: 1_797_955_047_126_000_000)
    pool = Mock()
    pool.apply_async.return_value.get.return_value = Report(1, 5)
    monkeypatch.setattr(soak, "_pool", lambda jobs: nullcontext(pool))
    assert soak.main(["--minutes", "0", "--jobs", "1"]) == 0
    assert capsys.readouterr().out.split()[2] == "1797955047126"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--seeds", "-1"], "--seeds: must be at least 0, not -1"),
        (["--seeds", "x"], "--seeds: must be a whole number, not 'x'"),
        (["--minutes", "nan"], "--minutes: must be at least 0, not nan"),
        (["--jobs", "0"], "--jobs: must be at least 1, not 0"),
        (["--node", "3"], "unrecognized arguments"),
        (["--seeds", "9" * 5000], "--seeds: must be a whole number, not '999"),
        (["--first", str(2**64)], "--first: must be at most 18446744073709551615, not 184"),
        (["--minutes", "x\ny"], "--minutes: must be a number, not 'x"),
        (["--jobs", "100000"], "--jobs: must be at most 1024"),
    ],
)
def test_an_invalid_option_gives_a_one_line_error(capsys, arguments, message: str) -> None:
    with pytest.raises(SystemExit) as caught:
        soak.main(arguments)
    assert caught.value.code == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("soak: ")
    assert message in line
    assert len(line) < 150


def test_the_help_explains_the_meaning_of_zero_seeds(capsys) -> None:
    with pytest.raises(SystemExit) as caught:
        soak.main(["--help"])
    assert caught.value.code == 0
    text = " ".join(capsys.readouterr().out.split())
    assert "--seeds SEEDS how many; 0: as many as --minutes allows (default 0)" in text


def totals_with(*reports: Report) -> soak.Totals:
    totals = soak.Totals()
    for report in reports:
        totals.add(report)
    return totals


def test_the_totals_list_unused_step_kinds_and_idle_checkers() -> None:
    report = Report(1, 5, node_seconds=7200.0, steps=100)
    report.applied["crash"] = 2
    report.findings.checked.update({"busy": 3, "idle": 0})
    lines = list(totals_with(report).lines(60.0))
    assert lines[0].startswith("1 runs, 2.0 node-hours, 100 steps of simulation in 60 s")
    assert "crash 2" in lines[1]
    assert lines[3].startswith("kinds that never came: loss, ")
    assert "crash" not in lines[3].replace(",", " ").split()
    assert lines[3].count("\n") > 2
    assert all(len(line) <= 100 for line in lines[3].splitlines())
    assert all(line.startswith("  ") for line in lines[3].splitlines()[1:])
    assert {name for name in KINDS if name != "crash"} <= set(lines[3].replace(",", " ").split())
    assert lines[4] == "checkers that never had anything to check: idle"
    assert lines[5] == "failing seeds: none"


def failing_play(scenario: Scenario) -> Report:
    """Return a report in which any crash step counts as a violation."""
    report = Report(scenario.seed, scenario.nodes, digest="d")
    if any(step.kind == "crash" for step in scenario.steps):
        report.add(1.0, "rule", f"with {scenario.nodes} members")
    return report


@pytest.mark.long
def test_a_failing_run_is_shrunk_shown_and_saved(monkeypatch, tmp_path) -> None:
    monkeypatch.setattr(soak, "play", failing_play)
    seed = next(n for n in range(100) if soak.run_seed(n).violations)
    printed: list[str] = []
    soak.show_failures(totals_with(soak.run_seed(seed)), tmp_path / "new", printed.append)
    saved = Scenario.load(tmp_path / "new" / f"seed-{seed}.json")
    assert [step.kind for step in saved.steps] == ["crash"]
    assert saved.nodes == 2
    assert saved.about == f"seed {seed}: t=1.000 rule: with 2 members"
    text = "\n".join(printed)
    assert f"crash {saved.steps[0].names[0]}" in text
    assert f"trio-gossip simulate --replay {tmp_path / 'new' / f'seed-{seed}.json'}" in text


@pytest.mark.long
def test_only_the_first_failing_runs_are_shrunk(monkeypatch, tmp_path) -> None:
    monkeypatch.setattr(soak, "play", failing_play)
    reports = [report for n in range(200) if (report := soak.run_seed(n)).violations]
    assert len(reports) > soak.SHRUNK_MOST
    soak.show_failures(totals_with(*reports), tmp_path, lambda line: None)
    assert len(list(tmp_path.iterdir())) == soak.SHRUNK_MOST


def test_a_replay_with_a_different_digest_is_a_determinism_violation(monkeypatch) -> None:
    digests = iter("abcdef")
    monkeypatch.setattr(soak, "play", lambda s: Report(s.seed, s.nodes, digest=next(digests)))
    report = soak.run_seed(soak.REPLAY_EVERY)
    assert report.broken == ("determinism",)
    assert soak.fails_like(report)(Scenario(seed=1))
    assert not soak.run_seed(soak.REPLAY_EVERY + 1).violations


@pytest.mark.parametrize("error", [multiprocessing.TimeoutError, ValueError])
def test_a_run_without_a_report_fails_and_the_next_one_is_played(monkeypatch, capsys, error):
    pool = Mock()
    pool.apply_async.return_value.get.side_effect = [error, Report(8, 5)]
    monkeypatch.setattr(soak, "_pool", lambda jobs: nullcontext(pool))
    assert soak.main(["--seeds", "2", "--first", "7"]) == 1
    out = capsys.readouterr().out
    assert "2 runs, " in out
    assert out.endswith("failing seeds: 7\n")


def test_failing_seeds_make_the_command_fail(monkeypatch, capsys, tmp_path) -> None:
    report = Report(3, 5)
    report.add(0.0, "rule", "broken")
    monkeypatch.setattr(soak, "run_seeds", lambda *arguments: (totals_with(report), 1.0))
    monkeypatch.setattr(soak, "show_failures", lambda *arguments: None)
    assert soak.main(["--seeds", "1"]) == 1
    assert "failing seeds: 3" in capsys.readouterr().out


@pytest.mark.long
def test_an_interrupt_ends_the_runs_and_prints_the_totals(monkeypatch, capsys, tmp_path) -> None:
    """The test simulates Ctrl-C after the first run."""
    printed: list[str] = []

    def print_line(line: str) -> None:
        printed.append(line)
        if len(printed) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(soak, "_PROGRESS_SECONDS", 0.0)
    monkeypatch.setattr(soak, "print_line", print_line)
    arguments = ["--seeds", "50", "--first", SHORT_RUNS, "--jobs", "1", "--save", str(tmp_path)]
    assert soak.main(arguments) == soak.EXIT_INTERRUPTED == 130
    assert printed[2].startswith("1 runs, ")
    assert printed[-2].startswith("failing seeds: ")
    assert printed[-1] == "interrupted"
    assert not multiprocessing.active_children()


def test_an_interrupt_during_shrinking_prints_the_totals(monkeypatch, capsys) -> None:
    report = Report(3, 5)
    report.add(0.0, "rule", "broken")

    def interrupted(*arguments: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(soak, "run_seeds", lambda *arguments: (totals_with(report), 1.0))
    monkeypatch.setattr(soak, "show_failures", interrupted)
    assert soak.main(["--seeds", "1"]) == 130
    assert capsys.readouterr().out.endswith("failing seeds: 3\ninterrupted\n")


VERBOSE_SOAK = f"""
import sys
from tests import soak

soak._PROGRESS_SECONDS = 0.0
sys.exit(soak.main(["--jobs", "2", "--first", "{SHORT_RUNS}"]))
"""


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.skipif(os.name != "posix", reason="needs POSIX process groups")
@pytest.mark.parametrize("lines", [1, 2], ids=["during startup", "in the middle of runs"])
def test_sigint_to_the_process_group_exits_with_130_and_empty_stderr(lines: int) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", VERBOSE_SOAK],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as soaking:
        printed = [soaking.stdout.readline() for _ in range(lines)]
        os.killpg(soaking.pid, signal.SIGINT)
        out, err = soaking.communicate(timeout=60)
    assert printed[0].startswith(b"seeds from ")
    assert (soaking.returncode, err) == (130, b"")
    assert out.endswith(b"interrupted\n")


def test_a_simulated_member_does_not_warn_that_its_keys_are_unsaved(caplog) -> None:
    """Whether a soak prints the warning would depend on its random seeds."""
    seal = NativeSeal(Keyring([bytes(32)]), b"", random.Random(0), lambda: None)
    seal.identify.__self__.install(b"k" * 32)
    assert len(seal.ring.list()) == 2
    assert caplog.text == ""


def test_the_seed_range_stops_at_the_largest_valid_seed(monkeypatch) -> None:
    given: list[int] = []

    def run_seeds(seeds, *arguments: object):
        given.extend(seeds)
        return soak.Totals(), 1.0

    monkeypatch.setattr(soak, "run_seeds", run_seeds)
    for more in (["--seeds", "5"], []):
        assert soak.main(["--first", str(2**64 - 2), *more]) == 0
        assert given == [2**64 - 2, 2**64 - 1]
        given.clear()


@pytest.mark.long
def test_a_scenario_that_cannot_be_saved_is_printed(monkeypatch, tmp_path) -> None:
    monkeypatch.setattr(soak, "play", failing_play)
    seed = next(n for n in range(100) if soak.run_seed(n).violations)
    (tmp_path / "taken").write_text("")
    printed: list[str] = []
    soak.show_failures(totals_with(soak.run_seed(seed)), tmp_path / "taken", printed.append)
    assert printed[-1].startswith(f"cannot save {tmp_path / 'taken' / f'seed-{seed}.json'}: ")
    assert Scenario.from_json(printed[-1].split("the scenario:")[1]).steps
