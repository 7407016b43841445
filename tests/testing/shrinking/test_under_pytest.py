"""Tests of ``--gossip-shrink`` and ``--gossip-faults`` in sample projects, with real replays."""

from __future__ import annotations

import re
import shlex

import pytest

from tests.testing.nested_pytest import run_pytest
from tests.tiers import slow

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.long

DRAW = """
import os, signal, threading
import pytest
from trio_gossip.testing.kit.drawn_faults import DrawnFault

def draw(network, count):
    '''Record faults as a block does, so that a test knows their numbers.'''
    drawn = network._drawn
    drawn.count = count
    numbers = list(filter(drawn.is_selected, range(1, count + 1)))
    drawn.injected += [DrawnFault(number, 0, "crash a", "") for number in numbers]
    return numbers
"""

RESTARTS = """
import anyio, pytest
from trio_gossip import open_member

@pytest.fixture
def anyio_backend(): return "asyncio"  # one line, so that it is covered on trio too

@pytest.mark.{mark}
async def test_it(gossip_network):
    starts = []

    async def main(name):
        starts.append(name)
        async with open_member(join=["a", "b"]):
            await anyio.sleep_forever()

    async with gossip_network.programs(main, "a", "b"):
        async with gossip_network.random_faults("crash", up_to={{"crash": 1}}):
            await gossip_network.run_for(7)
    assert starts == ["a", "b"]
"""


def run(pytester, *options, plugins=""):
    return run_pytest(pytester, "--assert=plain", *options, plugins=plugins)


def shrunk_report(result):
    """Return the lines of the only shrunk report, which must be the last report."""
    _, text = re.split(r"=+ shrunk: .*\n", result.stdout.str())
    return text.partition("\n=")[0].splitlines()


def check_command(pytester, report, plugins=""):
    """Run the command with which a report ends, and expect the same run."""
    program, *arguments = shlex.split(report[-1].removeprefix("to replay: "))
    assert program == "pytest"
    result = run(pytester, *arguments, plugins=plugins)
    result.assert_outcomes(failed=1)
    first = next(index for index, line in enumerate(report) if "to reproduce" in line)
    assert "\n".join(report[first:]) in result.stdout.str()


@pytest.mark.parametrize("mark", [slow("trio"), "anyio"])
def test_a_failure_is_shrunk_to_a_command_that_replays_it(pytester, mark):
    """The plugins for timeouts, workers and coverage must not disturb the replays."""
    pytester.makepyfile(test_it=RESTARTS.format(mark=mark))
    options = ["--gossip-shrink", "--gossip-faults=1,2"]
    options += ["--timeout=100", "-n1", "--cov=.", "--cov-report=term"]
    result = run(pytester, *options, plugins=f"{mark} timeout xdist cov")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["test_it.py * 100%"])
    report = shrunk_report(result)
    assert report[0] == "the test fails with 1 of its 2 random faults"
    assert report[-3] == "the random faults:"
    assert report[-1].endswith(f"--gossip-faults={report[-2].split()[0]}")
    check_command(pytester, report, plugins=mark)


def test_a_parallel_run_outside_the_rootdir_is_shrunk_and_keeps_its_files(pytester, monkeypatch):
    pytester.makeini("[pytest]\naddopts = --gossip-seeds=3")
    test = """
class TestIt:
    @pytest.mark.parametrize("name", ["it's"])
    def test_it(self, gossip_network, name, tmp_path):
        faults = draw(gossip_network, 2)
        (tmp_path / f"with-{len(faults)}").touch()
        assert gossip_network.seed != 1 or 2 not in faults
"""
    pytester.makepyfile(**{"inner/test_it": DRAW + test})
    monkeypatch.chdir(pytester.path / "inner")
    options = ["-n1", "-x", "--junitxml=junit.xml", "--basetemp=base"]
    result = run(pytester, "--gossip-shrink", *options, "--", "test_it.py", plugins="xdist")
    result.stdout.fnmatch_lines(["shrinking * with seed 1", "  replay 1, *: fails; 2 of 2 *"])
    report = shrunk_report(result)
    assert report[-1].endswith("--gossip-seed=1 --gossip-seeds=1 --gossip-faults=2")
    assert "seed=0" in (pytester.path / "inner/junit.xml").read_text()
    assert {path.name for path in pytester.path.glob("inner/base/**/with-*")} == {"with-2"}
    check_command(pytester, report)


@pytest.mark.parametrize(
    "ids", ['["seed=7", "seed=13"]', pytest.param("None", marks=pytest.mark.slow)]
)
def test_of_pinned_seeds_the_one_with_the_fewest_faults_is_shrunk(pytester, ids):
    test = f"""
@pytest.mark.parametrize("gossip_seed", [7, 13], ids={ids})
def test_it(gossip_network):
    draw(gossip_network, 14 - gossip_network.seed)
    assert False
"""
    pytester.makepyfile(test_it=DRAW + test)
    report = shrunk_report(run(pytester, "--gossip-shrink"))
    assert report[0] == "the test also fails without any random fault"
    assert report[-1].endswith("--gossip-seed=13 --gossip-faults=none")
    check_command(pytester, report)


def test_a_failure_that_an_earlier_test_has_caused_does_not_replay(pytester):
    test = """
seeds = []

def test_it(gossip_network):
    seeds.append(draw(gossip_network, 1))
    assert len(seeds) == 1
"""
    pytester.makepyfile(test_it=DRAW + test)
    report = shrunk_report(run(pytester, "--gossip-shrink", "--gossip-seeds=2"))
    assert report[0] == "the failure does not replay: in a new process, the test passes."


@pytest.mark.parametrize(
    ("action", "spare_seconds", "words"),
    [
        ("threading.Event().wait()", 0.5, "was still running after"),
        ("os._exit(3)", 60, "exited with code 3"),
        ("pytest.skip()", 60, "exited with code 0"),
    ],
)
def test_a_replay_without_a_result_is_reported_as_such(pytester, action, spare_seconds, words):
    pytester.makeconftest(f"""
from trio_gossip.testing.shrinking import replayer
replayer.SLOWDOWN_MAX = 0
replayer.SPARE_SECONDS = {spare_seconds}
""")
    test = f"""
def test_it(gossip_network):
    if os.path.exists("has_run"):
        {action}
    os.mkdir("has_run")
    assert not draw(gossip_network, 1)
"""
    pytester.makepyfile(test_it=DRAW + test)
    first, *_ = shrunk_report(run(pytester, "--gossip-shrink"))
    assert first.startswith(f"could not find out whether the failure replays: the replay {words}")


def test_ctrl_c_ends_the_shrinking_and_shows_what_it_had(pytester):
    test = """
@pytest.mark.parametrize("name", "ab")
def test_it(gossip_network, name):
    if not draw(gossip_network, 2):
        os.kill(os.getppid(), signal.SIGINT)
        threading.Event().wait(60)
    assert False
"""
    # A process that a shell has started in the background inherits that SIGINT is ignored.
    pytester.makeconftest("import signal; signal.signal(signal.SIGINT, signal.default_int_handler)")
    pytester.makepyfile(test_it=DRAW + test)
    result = run(pytester, "--gossip-shrink")
    result.assert_outcomes(failed=2)
    result.stdout.fnmatch_lines(
        [
            "shrinking was interrupted; so far, the test fails with 2 of its 2 random faults",
            "to replay: *",
            "not shrunk, because the run was interrupted",
        ]
    )
    assert not result.stderr.str()


def test_all_errors_are_shown_although_pytest_is_killed_in_the_first_replay(pytester):
    test = """
def test_it(gossip_network):
    draw(gossip_network, 2)
    if os.path.exists("has-run"):
        os.kill(os.getppid(), signal.SIGTERM)
    open("has-run", "w").close()
    raise ValueError(f"{6 * 7} are lost")

def test_of_something_else():
    raise KeyError(6 * 9)
"""
    pytester.makepyfile(test_it=DRAW + test)
    result = run(pytester, "--gossip-shrink", "--gossip-seed=5")
    result.stdout.fnmatch_lines(
        [
            "E * ValueError: 42 are lost",
            "seed 5; to reproduce: pytest *",
            "test_it.py::test_of_something_else failed: *KeyError: 54",
        ]
    )
    result.stdout.no_fnmatch_line("*= FAILURES =*")


def test_an_interrupted_run_is_not_shrunk(pytester):
    test = """
def test_it(gossip_network):
    assert not draw(gossip_network, 1)

def test_interrupt():
    raise KeyboardInterrupt
"""
    pytester.makepyfile(test_it=DRAW + test)
    report = shrunk_report(run(pytester, "--gossip-shrink"))
    assert report[0] == "not shrunk, because the run was interrupted"


def test_a_failure_without_random_faults_is_not_shrunk(pytester):
    pytester.makepyfile(test_it="def test_it(gossip_network): assert False")
    result = run(pytester, "--gossip-shrink")
    result.stdout.fnmatch_lines(["nothing to shrink: no test has failed after a random fault *"])


@pytest.mark.parametrize("text", ["", "1,", "-1", "all"])
def test_a_bad_list_of_faults_is_refused(pytester, text, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    with pytest.raises(pytest.UsageError, match="--gossip-faults must be numbers such as 3,11"):
        pytester.parseconfigure("-ptrio_gossip.testing.plugin", f"--gossip-faults={text}")
