"""The code in the guide to testing behaves as its pages say, without any other configuration."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.project.files import ROOT
from tests.project.pages import DOCS, code_blocks

pytestmark = pytest.mark.long

EXAMPLES = ROOT / "docs" / "examples"
PAGE = (ROOT / "docs" / "testing" / "trio.md").read_text()
TEST = (EXAMPLES / "test_word_counter.py").read_text()


def run_pytest(folder, test, arguments):
    shutil.copy(EXAMPLES / "word_counter.py", folder)
    (folder / "test_word_counter.py").write_text(test)
    command = [sys.executable, "-m", "pytest", *arguments]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=300, check=False
    )


def test_the_command_of_the_page_prints_what_the_page_shows(tmp_path):
    arguments, summary = re.search(r"\$ pytest (.+)\n.+\n(.+)", PAGE).groups()
    done = run_pytest(tmp_path, TEST, arguments.split())
    assert done.returncode == 0, done.stdout
    assert done.stdout.splitlines()[-1].startswith(summary)


def test_the_example_fails_with_a_story_if_the_call_is_not_repeated(tmp_path):
    done = run_pytest(tmp_path, TEST.replace(" again=True,", ""), [])
    assert done.returncode == 1
    assert "client loses its call of 'count' on worker-2" in done.stdout


def test_the_partition_that_is_placed_by_hand_passes(tmp_path):
    blocks = code_blocks((DOCS / "testing/kit.md").read_text(), "python")
    (test,) = [block for block in blocks if "test_a_partition_is_detected" in block]
    done = run_pytest(tmp_path, test, ["-q", "--gossip-seeds=3"])
    assert done.stdout.splitlines()[-1].startswith("3 passed")


TEST_ON_TWO_WORKERS = """
import os
import time
from pathlib import Path

from trio_gossip import start_member


def wait_for_both(step):
    Path(f"{step}-{os.getpid()}").touch()
    gives_up_at = time.monotonic() + 120
    while len(list(Path().glob(f"{step}-*"))) < 2:
        if time.monotonic() > gives_up_at:
            raise TimeoutError(f"the other worker has not {step}")
        time.sleep(0.05)


def test_the_member_is_alone():
    with start_member(bind="127.0.0.1", cluster="xdist") as cluster:
        wait_for_both("started")
        cluster.wait_ready()
        members = cluster.members()
        wait_for_both("listed")
    assert len(members) == 1
"""


@pytest.mark.sockets
def test_the_snippet_gives_each_worker_of_xdist_its_own_cluster(tmp_path):
    _, snippet = code_blocks((DOCS / "testing/index.md").read_text(), "python")
    (tmp_path / "conftest.py").write_text(snippet)
    done = run_pytest(tmp_path, TEST_ON_TWO_WORKERS, ["-n2", "--dist=each"])
    assert "2 passed" in done.stdout
