"""Tests of the runner that plays the random histories with new seeds."""

import shlex
import subprocess
from collections import Counter
from unittest.mock import Mock

import pytest

from tests import soak, soak_all, soak_histories
from tests.project.files import ROOT

PLUGINS = "trio_gossip.testing.plugin,xdist.plugin,_hypothesis_pytestplugin"
CONFTEST = "from tests.conftest import pytest_generate_tests\n"
HISTORY = """
import os
import pytest
from hypothesis import given, settings, strategies

@pytest.mark.history(1)
def test_crash(gossip_seed):
    os._exit(1)

@pytest.mark.history(3, quick=1, first=500)
@pytest.mark.parametrize("kind", ["one] - kind"])
def test_history(gossip_seed, kind):
    assert gossip_seed != 1002

@given(strategies.integers())
def test_property(number):
    assert settings().derandomize or number < 77
"""


@pytest.mark.long
def test_a_failure_prints_its_seed_and_a_command_that_repeats_it(tmp_path, monkeypatch, capsys):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n history\n long\n slow\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests" / "test_new.py").write_text(HISTORY)
    (tmp_path / "tests" / "test_broken.py").write_text("from hypothesis import missing")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", PLUGINS)
    # Without its cache, Hypothesis parses each of our modules for constants.
    monkeypatch.setenv("HYPOTHESIS_STORAGE_DIRECTORY", str(ROOT / ".hypothesis"))
    monkeypatch.setattr(soak_histories, "ROOT", tmp_path)
    monkeypatch.setattr(soak_histories.time, "time_ns", lambda: 500 * 1_000_000)

    assert soak_histories.main(["--minutes=0", "-n1", "--dist=worksteal"]) == 1
    progress, _, failures = capsys.readouterr().out.partition("== failures: 4\n")
    assert "seeds from 500: 2 passed, 4 failed" in progress
    broken, crash, history, example = sorted(
        failures.splitlines(), key=lambda line: line.replace("'", "")
    )
    assert broken.endswith("test_broken.py")
    assert "test_crash[seed=500]" in crash
    assert any((tmp_path / "build" / "soak" / "examples").iterdir())
    for line, expected in [(history, "assert 1002 != 1002"), (example, "77 < 77")]:
        again = subprocess.run(
            shlex.split(line.partition(": ")[2]), cwd=tmp_path, capture_output=True, text=True
        )
        assert expected in again.stdout
        assert "1 failed" in again.stdout


@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        (subprocess.CompletedProcess([], 3), "pytest exited with 3: "),
        (subprocess.CompletedProcess([], 1), "pytest exited with 1: "),
        (subprocess.TimeoutExpired([], 1), "pytest did not end: "),
    ],
)
def test_a_run_that_ends_without_a_verdict_is_a_failure(monkeypatch, ending, expected):
    monkeypatch.setattr(soak_histories, "history_files", list)
    monkeypatch.setattr(soak_histories.subprocess, "run", Mock(side_effect=[ending]))
    summary = soak_histories.Summary()
    soak_histories.play_round(summary, 7, [])
    (line,) = summary.failures
    assert line.startswith(expected)
    assert "--gossip-seed=7" in line


def test_later_rounds_and_both_wire_formats_follow_a_failure(monkeypatch, capsys):
    clock = Mock(time=Mock(side_effect=[0, 59, 60]), time_ns=lambda: 0)
    monkeypatch.setattr(soak_histories, "time", clock)

    def fail_round(summary, *_, **__):
        summary.add_failure("round")
        return True

    monkeypatch.setattr(soak_histories, "play_round", fail_round)
    monkeypatch.setattr(soak, "run_seeds", lambda *_: (soak.Totals(runs=3, unfinished=[7]), 1.0))

    assert soak_all.main(["--minutes=1"]) == 1
    totals, _, failures = capsys.readouterr().out.partition("== failures: 4\n")
    assert "memberlist clusters: 2 passed, 1 failed" in totals
    *rounds, native, memberlist = failures.splitlines()
    assert rounds == ["round", "round"]
    assert "--wire=native" in native
    assert memberlist.endswith("tests.soak --wire=memberlist --jobs=1 --seeds=1 --first=7")


@pytest.mark.parametrize(("error", "code"), [(None, 0), (KeyboardInterrupt, 130)])
def test_a_soak_without_failures_succeeds_unless_interrupted(monkeypatch, capsys, error, code):
    monkeypatch.setattr(soak_histories, "play_round", Mock(side_effect=error))
    monkeypatch.setattr(soak, "run_seeds", lambda *_: (soak.Totals(runs=3), 1.0))
    assert soak_all.main(["--minutes=0"]) == code
    assert capsys.readouterr().out.endswith("== failures: 0\n")


@pytest.mark.parametrize(("failed_tests", "rounds"), [(0, 1), (1, 2)])
def test_no_round_follows_if_pytest_could_not_start(monkeypatch, failed_tests, rounds):
    run = Mock(return_value=subprocess.CompletedProcess([], 1))
    clock = Mock(time=Mock(side_effect=[0, 59, 60]), time_ns=lambda: 0)
    monkeypatch.setattr(soak_histories, "time", clock)
    monkeypatch.setattr(soak_histories, "history_files", list)
    monkeypatch.setattr(soak_histories, "_add_results", lambda *_: Counter(failed=failed_tests))
    monkeypatch.setattr(soak_histories.subprocess, "run", run)
    soak_histories.play_rounds(soak_histories.Summary(), 1, [])
    assert run.call_count == rounds
