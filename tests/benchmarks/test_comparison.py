"""Tests of ``bench_detection.py --compare``: each case runs, and its figures mean what they say."""

import json
import math
import subprocess
import sys

import pytest

from tests.benchmarks.test_smoke import BENCHMARKS, TIMEOUT_SECONDS

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks read Linux's /proc"),
]


def compare(options, folder):
    """Run a quick comparison, and return its output and its samples by row and contender."""
    file = folder / "samples.json"
    script = BENCHMARKS / "bench_detection.py"
    command = [sys.executable, script, "--quick", "--json", file, "--compare", *options.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    assert "the build failed" not in done.stdout
    for line in done.stdout.splitlines():
        if " is skipped: " in line:
            pytest.skip(line)
    assert done.returncode == 0, done.stderr
    return done.stdout, json.loads(file.read_text())["samples"]


@pytest.mark.slow
@pytest.mark.sockets
@pytest.mark.parametrize(
    "side", ["lan", "rounds", pytest.param("go", marks=pytest.mark.needs("memberlist"))]
)
def test_a_process_starts_and_its_broadcasts_count_at_most_once(side, tmp_path):
    _, samples = compare(f"start broadcasts --nodes 2 --profile {side}", tmp_path)
    assert samples["new process, until it has joined (ms)"][side]
    for rate in (10, 100):
        (share,) = samples[f"{rate} broadcasts/s among 2, delivered (%)"][side]
        assert 0 < share <= 100
        (delay,) = samples[f"{rate} broadcasts/s among 2, until all have one (ms)"][side]
        assert delay > 0


@pytest.mark.slow
@pytest.mark.sockets
@pytest.mark.parametrize("case", ["two-killed", "half-killed", "split"])
def test_a_fault_gives_a_time(case, tmp_path):
    _, samples = compare(f"{case} --nodes 2 --profile local --limit 120", tmp_path)
    (row,) = samples.values()
    (seconds,) = row["local"]
    assert math.isfinite(seconds)


@pytest.mark.slow
@pytest.mark.sockets
def test_runs_that_hit_their_limit_are_reported(tmp_path):
    output, _ = compare("two-cut-off --profile lan --times 2 --limit 0.1", tmp_path)
    assert "2 of 2 hit the limit of 0.1 s" in output


@pytest.fixture
def importable(monkeypatch):
    """Make the benchmarks importable, and unload them afterwards."""
    monkeypatch.syspath_prepend(str(BENCHMARKS))
    yield
    for name in list(sys.modules):
        if name.partition(".")[0] in ("common", "detection"):
            del sys.modules[name]


@pytest.mark.usefixtures("importable")
@pytest.mark.parametrize(
    ("samples", "summary"),
    [
        ([], "NO DATA"),
        ([7, 1, 2], "2 (1 to 7), n=3"),
        ([math.inf, 1, 2], "2 (1 to over the limit), 1 of 3 hit the limit of 9 s"),
        ([math.inf, math.inf], "2 of 2 hit the limit of 9 s"),
    ],
)
def test_a_run_that_hit_its_limit_counts_as_the_slowest(samples, summary):
    from detection.compared.results import summarize

    assert summarize(samples, limit=9) == summary


@pytest.mark.usefixtures("importable")
def test_a_broadcast_takes_until_its_last_delivery_and_has_no_time_if_one_is_missing():
    from detection.compared.broadcasts import times_to_reach_all

    assert times_to_reach_all([[1, 5, 2], [1, 9], [], [3, 3, 4]], receivers=3) == [5, 4]


@pytest.mark.usefixtures("importable")
def test_the_contender_rounds_differs_from_lan_only_in_its_gossip():
    from detection.profiles import changes_of

    assert changes_of("rounds") == {"eager_copies": 0}


@pytest.mark.usefixtures("importable")
def test_detection_ends_with_the_last_verdict_of_a_survivor_about_a_victim():
    from detection.arena import FAILED, Arena, MemberEvent
    from detection.compared.faults import converged_at, detected_at
    from detection.sides import ours

    arena = Arena(ours("lan"), 4, seed=1)
    arena.agents = dict.fromkeys(arena.names)
    arena.views = {name: dict.fromkeys(arena.names, "") for name in arena.names}
    first, second, *victims = arena.names

    def declare_failed(at, observer, subject):
        arena.log.append(MemberEvent(at, observer, FAILED, subject, ""))
        del arena.views[observer][subject]

    declare_failed(1, first, victims[0])
    declare_failed(2, first, victims[1])
    declare_failed(3, second, victims[0])
    assert detected_at(arena, victims) is None

    declare_failed(4, second, victims[1])
    declare_failed(5, victims[0], victims[1])
    declare_failed(6, first, second)
    assert detected_at(arena, victims) == 4
    assert converged_at(arena) is None
