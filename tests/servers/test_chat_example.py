"""The chat example: a browser session against three real uvicorn workers."""

import subprocess
import sys

import pytest

from tests.cli.processes import AS_PROCESS_1, environment, needs_containers


@pytest.mark.long
@pytest.mark.sockets
@needs_containers
@pytest.mark.needs("Chromium")
def test_the_chat_works_in_a_browser_while_workers_are_killed(tmp_path):
    for module in ("fastapi", "uvicorn", "websockets"):
        pytest.importorskip(module, reason="needs the dependency group 'servers'")
    isolated = [*AS_PROCESS_1, "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    done = subprocess.run(
        [*isolated, sys.executable, "-m", "tests.servers.chat_in_browser", tmp_path],
        env=environment(),
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
    )
    assert done.returncode == 0, done.stderr
