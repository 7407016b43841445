"""The counter's commands in the guide to replicas work."""

import re
import shutil

import pytest

from tests.project.files import ROOT
from tests.project.terminal import Terminal

PAGE = (ROOT / "docs" / "guides/replicas.md").read_text()


@pytest.fixture
def terminal(tmp_path):
    for example in re.findall(r"\]\(\.\./(examples/.+?\.py)\)", PAGE):
        shutil.copy(ROOT / "docs" / example, tmp_path)
    with Terminal(tmp_path) as terminal:
        yield terminal


@pytest.mark.long
def test_the_counter_counts_the_starts_of_real_processes(terminal):
    def wait_for(line, program):
        terminal.repeat_until(lambda: program.read_line() == line)

    start_a, start_b = re.findall(r"(?m)^(python .+)", PAGE)
    a = terminal.start(start_a)
    b = terminal.start(start_b)
    wait_for("starts: 2", a)
    wait_for("starts: 2", b)

    a.press_ctrl_c()
    assert a.wait() == 0
    terminal.forks = True
    a = terminal.start(start_a)
    wait_for("starts: 3", a)
    wait_for("starts: 3", b)


@pytest.mark.long
def test_the_tests_of_the_counter_pass_without_configuration(terminal):
    (command,) = re.findall(r"(?m)^(pytest .+)", PAGE)
    program = terminal.start(command)
    output = program.read_all()
    assert program.wait() == 0, output
