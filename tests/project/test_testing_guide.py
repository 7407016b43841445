"""The first test of the guide to testing behaves as its page says, without any configuration."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.project.files import ROOT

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
