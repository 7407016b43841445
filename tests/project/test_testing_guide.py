"""The code in the guide to testing behaves as its pages say, without any other configuration."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.project.files import ROOT
from tests.project.pages import DOCS, code_blocks
from tests.testing.nested_pytest import run_pytest

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.long

EXAMPLES = ROOT / "docs" / "examples"
PAGE = (ROOT / "docs" / "testing" / "trio.md").read_text()
TEST = (EXAMPLES / "test_word_counter.py").read_text()


def save_example(folder, test):
    shutil.copy(EXAMPLES / "word_counter.py", folder)
    (folder / "test_word_counter.py").write_text(test)


def test_the_command_of_the_page_prints_what_the_page_shows(tmp_path):
    arguments, summary = re.search(r"\$ pytest (.+)\n.+\n(.+)", PAGE).groups()
    save_example(tmp_path, TEST)
    command = [sys.executable, "-m", "pytest", *arguments.split()]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stdout
    assert done.stdout.splitlines()[-1].startswith(summary)


def test_the_example_fails_with_a_story_if_the_call_is_not_repeated(pytester):
    save_example(pytester.path, TEST.replace(" again=True,", ""))
    result = run_pytest(pytester, timeout=300)
    assert result.ret == 1
    assert "client loses its call of 'count' on worker-2" in result.stdout.str()


def test_the_partition_that_is_placed_by_hand_passes(pytester):
    blocks = code_blocks((DOCS / "testing/kit.md").read_text(), "python")
    (test,) = [block for block in blocks if "test_a_partition_is_detected" in block]
    pytester.makepyfile(test)
    run_pytest(pytester, "--gossip-seeds=3", timeout=300).assert_outcomes(passed=3)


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
def test_the_snippet_gives_each_worker_of_xdist_its_own_cluster(pytester):
    _, snippet = code_blocks((DOCS / "testing/index.md").read_text(), "python")
    pytester.makeconftest(snippet)
    pytester.makepyfile(TEST_ON_TWO_WORKERS)
    result = run_pytest(pytester, "-n2", "--dist=each", plugins="xdist", timeout=300)
    result.assert_outcomes(passed=2)
