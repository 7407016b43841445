"""Smoke tests of the flood benchmark, with real processes on loopback."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "benchmarks" / "bench_floods.py"
TIMEOUT_SECONDS = 300
"""Timeout that only catches hangs. A run takes five seconds on a quiet machine."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.sockets,
    pytest.mark.skipif(
        not hasattr(os, "sched_setaffinity") or not Path("/proc/net/udp").exists(),
        reason="the benchmarks need Linux's process and socket statistics",
    ),
]


def run(*options: str) -> str:
    """Run the benchmark and return its output. Floods last half a second by default."""
    command = [sys.executable, str(SCRIPT), "--quick", "--seconds", "0.5", "--calm", "0.8"]
    done = subprocess.run(
        [*command, *options], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def counted(text: str, kind: str) -> dict[str, int]:
    """Return the counters printed for one kind of flood."""
    (line,) = re.findall(rf"^{kind}: (.*)$", text, re.MULTILINE)
    return {
        name: int(n.replace(",", "")) for name, n in re.findall(r"([^,]+?) ([\d,]+)(?:, |$)", line)
    }


def verdict(text: str, what: str) -> str:
    """Return ``ok`` or ``MISSED`` for one of the targets."""
    (line,) = [line for line in text.splitlines() if line.startswith(what)]
    (word,) = re.findall(r"\b(ok|MISSED)\b", line)
    return word


def test_replays_against_an_encrypted_member_are_counted_and_none_is_accepted():
    text = run("--sealed", "--only", "replayed", "--only", "to-others")
    assert "The sealed cluster" in text
    assert "The plain cluster" not in text
    assert verdict(text, "replays accepted") == "ok"
    assert counted(text, "replayed")["replayed"] > 100
    assert counted(text, "to-others")["unknown_token"] > 100


def test_streams_and_joins_against_an_unencrypted_member_are_counted():
    held = ("--held", "200", "--seconds", "3")  # a busy machine needs over 1 s to open them
    text = run("--plain", "--only", "joins", "--only", "half-open", *held)
    assert "The sealed cluster" not in text
    assert counted(text, "joins")["sync_answered"] > 0
    assert counted(text, "half-open")["streams_rejected"] > 0
    assert "replays accepted" not in text
