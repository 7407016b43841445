"""Smoke test of the topics benchmark: it delivers every message and names missing brokers."""

import importlib
import sys
from pathlib import Path

import pytest

BENCHMARKS = Path(__file__).resolve().parents[2] / "benchmarks"


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="it reads the CPU clocks of other processes")
def test_a_short_run_loses_no_message_and_reports_missing_brokers(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.syspath_prepend(str(BENCHMARKS))
    bench = importlib.import_module("bench_topics")
    monkeypatch.setattr(bench, "SUBSCRIBERS", 1)
    monkeypatch.setattr(bench, "find_program", lambda _: None)
    bench.compare(["topics", "redis", "nats"], rounds=1, burst=300, singles=5)
    printed = capsys.readouterr().out
    assert "topics: 0 lost, 0 gaps" in printed
    assert "redis is left out: redis-server is not installed" in printed
    assert "nats is left out: nats-server is not installed" in printed
