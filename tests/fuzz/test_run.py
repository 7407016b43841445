"""Tests of how ``make fuzz`` interprets libFuzzer's output, and of what it reports."""

import subprocess
import sys
from functools import lru_cache
from importlib.util import find_spec
from itertools import count

import pytest

from tests.fuzz import replay, run
from tests.fuzz.distil import steps_of
from tests.fuzz.steps import Meter, timed
from tests.fuzz.targets import TARGETS
from tests.project.files import ROOT

LOG = """
#2      INITED cov: 12 ft: 20 corp: 2/9b exec/s: 0 rss: 64Mb
#1500   NEW    cov: 205 ft: 451 corp: 71/2030b lim: 71 exec/s: 0 rss: 65Mb L: 20/71
#2000   DONE   cov: 205 ft: 452 corp: 72/2041b lim: 80 exec/s: 500 rss: 65Mb
stat::number_of_executed_units: 2000
stat::peak_rss_mb:              65
"""


def test_read_log_returns_the_final_statistics():
    outcome = run.read_log("packet", LOG)
    assert (outcome.runs, outcome.edges, outcome.features) == (2000, 205, 452)
    assert (outcome.corpus, outcome.peak_mb) == (72, 65)


def test_crash_timeout_and_oom_files_count_as_findings(tmp_path):
    for name in ("crash-1", "timeout-2", "oom-3", "log.txt", "slow-unit-4"):
        (tmp_path / name).touch()
    assert sorted(path.name for path in run.broken(tmp_path)) == ["crash-1", "oom-3", "timeout-2"]


@pytest.mark.parametrize(
    ("crash", "replayed", "is_good"),
    [
        ("", {"over": [], "grown_bytes": replay.GROWTH_BYTES_MAX}, True),
        ("crash-1", {}, False),
        ("", {"over": ["input"], "grown_bytes": 0}, False),
        ("", {"over": [], "grown_bytes": replay.GROWTH_BYTES_MAX + 1}, False),
    ],
)
def test_a_run_passes_only_without_crashes_slow_calls_or_memory_growth(
    crash, replayed, is_good, capsys
):
    outcome = run.Outcome("packet", runs=1, seconds=1.0, crash=crash, replay=replayed)
    assert outcome.is_good == is_good
    run.print_table([outcome])
    assert (capsys.readouterr().out.rstrip().endswith("  ok")) == is_good


CRASHING = """
import atheris, multiprocessing, pathlib, sys
from tests.fuzz.targets import TARGETS  # first, because instrumenting the library takes seconds
from tests.fuzz import atheris_child

TARGETS["planted"] = atheris.instrument_func(lambda data: 1 / (len(data) - 3))
folder = pathlib.Path(sys.argv[1])
arguments = "planted", folder, [f"-artifact_prefix={folder}/", "-seed=1", "-runs=10000"]
multiprocessing.get_context("fork").Process(target=atheris_child.main, args=arguments).start()
"""


@pytest.mark.long
@pytest.mark.skipif(not find_spec("atheris"), reason="`make fuzz` installs atheris")
def test_a_forked_fuzzer_saves_the_input_that_crashed_its_target(tmp_path):
    subprocess.run([sys.executable, "-c", CRASHING, tmp_path], cwd=run.ROOT, check=True)
    assert [len(path.read_bytes()) for path in run.broken(tmp_path)] == [3]
    assert "ZeroDivisionError" in (tmp_path / "log.txt").read_text()


@pytest.mark.long
def test_a_replay_times_every_input_and_names_the_slow_ones(tmp_path, monkeypatch):
    clock = iter(range(0, 10**15, 2_000_000))  # each call takes two milliseconds
    monkeypatch.setattr("time.process_time_ns", lambda: next(clock))
    (tmp_path / "one").write_bytes(b"\x82\x01\x82\x03\x01")
    found = replay.report("packet", [tmp_path])
    assert found["inputs"] == 1
    assert found["over"] == ["one"]
    assert found["slowest_ms"] == 2.0
    assert replay.report("packet", [tmp_path], is_timed=False).keys() == {"inputs", "grown_bytes"}


LEAKING = """
from tests.fuzz import replay, run
from tests.fuzz.targets import CORPUS
from trio_gossip.codec._memberlist import MemberlistCodec

def has_grown(target):
    return run.Outcome(target, replay=replay.report(target, [CORPUS / target])).has_grown

def leaking(self, data):
    kept.append(bytearray(data[:8]))
    return unpack(self, data)

print(has_grown("go_members"))
unpack, kept = MemberlistCodec.unpack_untrusted, []
MemberlistCodec.unpack_untrusted = leaking
print(has_grown("go_members"))
"""


@pytest.mark.long
def test_a_codec_that_keeps_a_few_bytes_of_each_packet_is_reported():
    # tracemalloc counts all threads, so what those of earlier tests free could hide the leak.
    output = subprocess.check_output([sys.executable, "-c", LEAKING], cwd=ROOT, text=True)
    assert output.split() == ["False", "True"]


@pytest.mark.long
def test_garbage_and_a_full_cache_are_not_growth():
    numbers, cached = count(), lru_cache(maxsize=8)(lambda _: bytearray(10_000))

    def target(data):
        cycle = [bytearray(100_000), cached(next(numbers))]
        cycle.append(cycle)

    assert replay.growth_bytes(target, [b""] * 20) <= replay.GROWTH_BYTES_MAX


def test_the_meter_records_the_longest_call_and_propagates_errors(monkeypatch):
    times = iter([0, 5, 5, 12, 20, 21])
    monkeypatch.setattr("time.process_time_ns", lambda: next(times))
    meter = Meter()
    assert meter(int, "7") == 7
    with pytest.raises(ValueError, match="invalid literal"):
        meter(int, "x")
    assert meter(int, "8") == 8
    assert meter.read() == 7
    assert meter.read() == 0


@pytest.mark.parametrize("target", TARGETS)
def test_every_target_is_timed_and_executes_library_code(target, monkeypatch):
    # A real CPU clock can stand still for a whole call: gVisor's advances in steps of 10 ms.
    monkeypatch.setattr("time.process_time_ns", count().__next__)
    timed.read()
    assert steps_of(target, b"\x01\x01\x00\x03abc")
    assert timed.read() > 0
