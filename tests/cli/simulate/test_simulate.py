"""``trio-gossip simulate``: the same options give the same run, and the report is accurate."""

from __future__ import annotations

import json
import re
import subprocess
from functools import partial
from pathlib import Path

import attrs
import pytest

from tests.cli.processes import environment, run, run_to_end
from trio_gossip._model.events import MemberFailed, MemberJoined, MemberSuspected
from trio_gossip.cli.simulate import command as module
from trio_gossip.cli.simulate.report import summarize_plan
from trio_gossip.cli.simulate.run import RunPlan, Scene
from trio_gossip.testing import Trace
from trio_gossip.testing.page.spread import BeliefState

SMALL = ("--nodes", "6", "--kill", "2", "--loss", "0.05", "--seed", "7")
SAMPLE = "simulate --nodes 100 --kill 3 --loss 0.05 --seed 7 --html out.html"
PLAN = RunPlan(nodes=12, kill=3, loss=0.1, seed=11, profile="lan", seconds=300.0)


simulate = partial(run, "simulate")


# -- determinism ------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.sockets
def test_the_digest_is_the_same_in_two_processes_under_two_hash_seeds():
    first, second = (
        run_to_end("simulate", *SMALL, "--trace", "-", env=environment() | {"PYTHONHASHSEED": seed})
        for seed in ("1", "2")
    )
    assert first.returncode == second.returncode == 0, first.stderr
    assert first.stdout == second.stdout
    assert re.fullmatch(r"digest: [0-9a-f]{32}", first.stdout.splitlines()[-1])


@pytest.mark.long
def test_recording_and_time_slice_length_do_not_change_the_digest(monkeypatch):
    plain = Scene(PLAN).play()
    kept = Scene(PLAN, Trace(), lambda phase, share: None).play()
    assert plain.digest == kept.digest
    monkeypatch.setattr("trio_gossip.cli.simulate.run.SLICE_SECONDS", 0.013)
    finer = Scene(attrs.evolve(PLAN, kill=0, seconds=3.0)).play()
    monkeypatch.undo()
    assert finer.digest == Scene(attrs.evolve(PLAN, kill=0, seconds=3.0)).play().digest


@pytest.mark.long
def test_different_seeds_give_different_digests_and_victims():
    runs = [Scene(attrs.evolve(PLAN, seed=seed, kill=1)).play() for seed in range(4)]
    assert len({outcome.digest for outcome in runs}) == 4
    assert len({death.subject for outcome in runs for death in outcome.deaths}) > 1


# -- the report -------------------------------------------------------------------------


@pytest.mark.long
def test_reported_figures_match_the_delivered_events():
    """Each figure matches the events delivered to the applications, and is stated plainly."""
    scene = Scene(PLAN)
    outcome = scene.play()
    processes = [*scene.simulation.graves, *scene.simulation.processes.values()]
    events = [
        (time, process.name, event) for process in processes for time, event in process.events
    ]
    victims = {process.name: process.ended_at for process in scene.simulation.graves}
    assert len(outcome.deaths) == len(victims) == 3
    for death in outcome.deaths:
        assert death.ended_at == victims[death.subject]
        event_times = {
            kind: [
                time
                for time, _, event in events
                if isinstance(event, kind) and event.member.name == death.subject
            ]
            for kind in (MemberSuspected, MemberFailed)
        }
        assert death.suspected_at == min(event_times[MemberSuspected]) > death.ended_at
        assert death.failed_at == min(event_times[MemberFailed]) >= death.suspected_at
        survivors = set(scene.simulation.processes)
        notified_at = {
            name: time
            for time, name, event in events
            if isinstance(event, MemberFailed) and event.member.name == death.subject
        }
        assert survivors <= set(notified_at)
        assert death.known_at == max(notified_at.values()), "members killed later must count too"
        for name in survivors:
            assert scene.watch.spread.view(name, death.subject) is BeliefState.FAILED
    # The run ends some quiet seconds after the last member has learned of the failures.
    assert outcome.seconds >= max(death.known_at for death in outcome.deaths) + 5.0
    joins = [time for time, _, event in events if isinstance(event, MemberJoined)]
    assert outcome.formed_at == max(joins)
    assert outcome.started_at == max(process.started_at for process in processes)
    wrong = [
        event
        for time, _, event in events
        if isinstance(event, MemberSuspected) and time < victims.get(event.member.name, 1e9)
    ]
    assert outcome.suspicions == len(wrong)


@pytest.mark.long
def test_reported_traffic_matches_the_trace():
    trace = Trace()
    outcome = Scene(PLAN, trace).play()
    sent = [len(data) for _, kind, _, _, data in trace if kind == "send"]
    assert (outcome.packets, outcome.bytes) == (len(sent), sum(sent))
    assert outcome.lost == sum(kind == "lose" and data == "loss" for _, kind, _, _, data in trace)
    assert 0.05 < outcome.lost / outcome.packets < 0.15
    assert outcome.seconds * 9 < outcome.node_seconds < outcome.seconds * 12


@pytest.mark.long
def test_text_and_json_reports_have_the_same_figures():
    outcome = Scene(PLAN).play()
    summary = summarize_plan(outcome)
    text, record = "\n".join(summary.lines()), summary.record
    assert record["digest"] in text
    for death, crash in zip(outcome.deaths, record["crashes"], strict=True):
        assert crash["member"] == death.subject
        assert crash["failed_after"] == pytest.approx(death.failed_at - death.ended_at, abs=1e-6)
        row = next(line for line in text.splitlines() if line.startswith(f"{crash['member']} "))
        assert f"+{crash['suspected_after']:.3f} s" in row
        assert f"+{crash['failed_after']:.3f} s" in row
        assert f"+{crash['known_to_all_after']:.3f} s" in row
    assert f"converged after {record['agreed_after']:.2f} s" in text
    assert f"{record['packets_per_member_second']:.2f} packets" in text


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "killed", "verdict"),
    [
        (("--nodes", 3, "--kill", 0), 0, "all survivors list exactly the 3 running members"),
        (("--nodes", 2), 1, "the only survivor lists only itself"),
        (("--nodes", 2, "--profile", "wan"), 1, "the only survivor lists only itself"),
        (("--nodes", 2, "--profile", "local"), 1, "the only survivor lists only itself"),
        (("--nodes", 3), 2, "the only survivor lists only itself"),
        (("--nodes", 4), 3, "the only survivor lists only itself"),
        (("--nodes", 6), 3, "all survivors list exactly the 3 running members"),
    ],
)
def test_kill_defaults_to_three_and_leaves_at_least_one_survivor(options, killed, verdict):
    result = simulate(*options, "--no-check")
    assert result.exit_code == 0, result.output
    assert f"kill {killed}," in result.stdout
    assert ("crashed at" in result.stdout) == (killed > 0)
    assert f"\npassed: {verdict}\n" in result.stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("seconds", "kill", "parts"),
    [
        (0.01, 0, ["never: no convergence within 0.0 s", "disagree on the membership"]),
        (2.101, 1, ["  never  ", "disagree on the membership"]),
        # No member has crashed yet, so all members agree.
        (1, 1, ["only 0 of 1 members had crashed"]),
    ],
)
def test_a_run_that_ends_too_early_does_not_pass(seconds, kill, parts):
    result = simulate("--nodes", 3, "--kill", kill, "--seconds", seconds)
    assert result.exit_code == 1
    assert all(part in result.stdout for part in parts)
    assert result.stdout.splitlines()[-2].startswith("failed: after")


@pytest.mark.long
def test_json_is_one_object_with_the_digest_and_no_real_time():
    result = simulate(*SMALL, "--json")
    assert result.exit_code == 0
    record = json.loads(result.stdout)
    assert record["passed"] is True
    assert (record["nodes"], record["kill"], record["seed"]) == (6, 2, 7)
    assert "real time" in result.stderr
    assert simulate(*SMALL, "--json").stdout == result.stdout


# -- files ------------------------------------------------------------------------------


def test_a_rejected_run_neither_creates_nor_overwrites_the_html_file(tmp_path: Path):
    page = tmp_path / "out.html"
    assert simulate("--kill", 200, "--html", page).exit_code == 2
    assert not page.exists()
    page.write_text("before")
    assert simulate("--kill", 200, "--html", page).exit_code == 2
    assert page.read_text() == "before"


@pytest.mark.long
@pytest.mark.parametrize("option", ["--html", "--trace"])
def test_the_report_is_printed_even_if_the_output_file_hits_a_full_disk(option):
    result = simulate(*SMALL, option, "/dev/full")
    assert result.exit_code == 2
    assert result.stdout.splitlines()[-1].startswith("digest: ")
    assert result.stderr == "trio-gossip: cannot write /dev/full: no space left on device\n"


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("options", [(), ("--trace", "-"), ("--json",)])
def test_a_full_disk_on_standard_output_gives_a_one_line_error(options):
    with Path("/dev/full").open("wb") as full:
        streams = {"capture_output": False, "stdout": full, "stderr": subprocess.PIPE}
        done = run_to_end("simulate", *SMALL, *options, **streams)
    assert done.returncode == 2
    assert done.stderr == "trio-gossip: cannot write standard output: no space left on device\n"


@pytest.mark.long
def test_dropped_trace_records_are_reported(monkeypatch):
    monkeypatch.setattr("trio_gossip.testing.trace.RECORDS_MAX", 100)
    result = simulate(*SMALL, "--trace", "-")
    assert re.search(r"the first \d+ records of the trace were not kept", result.stderr)


@pytest.mark.long
def test_the_progress_bar_is_drawn_only_on_a_terminal(monkeypatch, capsys):
    monkeypatch.setattr(module.sys.stderr, "isatty", lambda: True, raising=False)
    with module._progress_bar() as progress:
        progress("joining", 0.5)
    assert "joining" in capsys.readouterr().err
    monkeypatch.setattr(module.sys.stderr, "isatty", lambda: False, raising=False)
    with module._progress_bar() as progress:
        progress("joining", 0.5)
    assert capsys.readouterr().err == ""


@pytest.mark.long
def test_the_sample_in_the_docs_matches_the_real_output():
    """The sample is machine-independent: rules, members and digest depend only on the version."""
    page = (Path(__file__).parents[3] / "docs" / "testing" / "simulation.md").read_text()
    shown = page.partition(f"$ trio-gossip {SAMPLE}\n")[2].partition("```")[0]
    printed = simulate(*SAMPLE.replace(" --html out.html", "").split()[1:]).stdout
    assert shown.rstrip() == printed.rstrip()
