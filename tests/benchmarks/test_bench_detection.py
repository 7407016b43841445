"""Smoke tests of the failure detection benchmark with real processes."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "benchmarks" / "bench_detection.py"
TIMEOUT_SECONDS = 300
"""Timeout that only catches hangs. A run takes about twenty seconds on a quiet machine."""

HAS_MEMBERLIST = (
    shutil.which("go") is not None
    and Path("/usr/share/gocode/src/github.com/hashicorp/memberlist").is_dir()
)

pytestmark = [
    pytest.mark.long,
    pytest.mark.sockets,
    pytest.mark.skipif(
        not Path("/proc/self/status").exists(), reason="the benchmarks need Linux's /proc"
    ),
]


def run(*options: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    """Run one part with four members."""
    done = subprocess.run(
        [sys.executable, str(SCRIPT), "--quick", "--nodes", "4", *options],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert not check or done.returncode == 0, done.stderr
    return done


def figures(text: str, line: str) -> list[float]:
    """Return the numbers in a table row, starting with the minimum."""
    (found,) = re.findall(rf"^{re.escape(line)} (.*)$", text, re.MULTILINE)
    return [float(number) for number in re.findall(r"(?<![\w.])\d+(?:\.\d+)?", found)]


def test_a_kill_is_timed_from_first_suspicion_to_detection_by_all_members(tmp_path: Path) -> None:
    written = tmp_path / "found.json"
    shown = run("--profile", "lan", "--kills", "1", "--json", str(written)).stdout
    suspected = figures(shown, "lan: first suspicion anywhere")[0]
    first = figures(shown, "lan: first declares it failed")[0]
    known = figures(shown, "lan: all others know")[0]
    assert 0.0 < suspected <= first <= known
    assert figures(shown, "lan: restarted, seen by all")[0] > 0.0
    assert "lan: false positives: " in shown
    assert "load before" in shown
    assert "load after" in shown
    assert len(json.loads(written.read_text())["kills"]["lan"]["known"]) == 1


@pytest.mark.skipif(not HAS_MEMBERLIST, reason="Go or memberlist is not installed")
def test_memberlist_itself_is_measured_side_by_side() -> None:
    shown = run("--profile", "lan,go", "--kills", "1").stdout
    for side in ("lan", "go"):
        assert figures(shown, f"{side}: all others know")[0] > 0.0
        assert f"{side}: false positives: " in shown


def test_memberlist_is_skipped_with_a_message_if_go_is_missing(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, str(SCRIPT), "--quick", "--nodes", "3", "--returns"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
        env={"PATH": str(tmp_path)},
    )
    assert done.returncode == 0, done.stderr
    assert "memberlist is skipped: Go is not installed (Debian: golang-go)" in done.stdout
    assert "go: " not in done.stdout
    assert figures(done.stdout, "lan: at once, other port")[0] > 0.0


def test_stopped_processes_are_counted_by_the_length_of_the_stop() -> None:
    shown = run("--profile", "lan", "--stop").stdout
    (line,) = re.findall(r"^1 s +lan (.*)$", shown, re.MULTILINE)
    assert line.split()[0] == "1"
    assert line.split()[-1] in ("ok", "MISSED")


def test_the_cpu_starvation_run_reports_a_result() -> None:
    shown = run("--profile", "lan", "--starve", "--seconds", "2", "--hogs", "1").stdout
    (line,) = re.findall(r"^lan +1 a core, nice 0 (.*)$", shown, re.MULTILINE)
    assert line.split()[-1] in ("ok", "MISSED")


def test_idle_cost_is_measured() -> None:
    shown = run("--profile", "lan", "--idle", "--seconds", "3").stdout
    for what in ("packets", "bytes of packets", "CPU"):
        assert figures(shown, f"lan: {what}")[0] > 0.0


def namespaces() -> str:
    return subprocess.run(["ip", "netns", "list"], capture_output=True, text=True).stdout


def test_hosts_in_namespaces_are_cut_off_and_leave_nothing_behind() -> None:
    done = run("--profile", "lan", "--netns", "--times", "1")
    shown = done.stdout
    if "--netns is skipped: " in shown:
        pytest.skip(shown.strip())
    assert "gossip" not in namespaces()
    for fault in ("blackout of one host", "blackout of all", "host gone", "5% loss"):
        (line,) = re.findall(rf"^{fault}.* lan +(.*)$", shown, re.MULTILINE)
        assert line.split()[-1] in ("ok", "MISSED")
    (known,) = re.findall(
        r"^host gone.* lan .* ([\d.]+)/[\d.]+/[\d.]+ +\S+ +\w+$", shown, re.MULTILINE
    )
    assert float(known) > 0.5


def test_an_unknown_profile_is_named_in_the_error() -> None:
    done = run("--profile", "slowest", check=False)
    assert done.returncode == 1
    assert "there is no profile 'slowest' in this version" in done.stderr
