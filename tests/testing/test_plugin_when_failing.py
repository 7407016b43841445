"""Tests of how a test ends under pytest-timeout or Ctrl-C, and of the plugin's hints."""

import re
import sys

import pytest

from tests.testing.nested_pytest import run_pytest

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.long
needs_signals = pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")

HEAD = """
import random, signal, threading
import pytest, trio

@pytest.fixture
def anyio_backend():
    return "asyncio"

def send_inside_trio(number):
    '''Let a signal arrive in trio's own code, where most of a test's real time passes.'''
    trio.lowlevel.current_trio_token().run_sync_soon(signal.raise_signal, number)
"""


@pytest.fixture
def run(pytester, monkeypatch):
    """Return a function that runs tests with only our plugin, that of a mark, and named ones."""
    monkeypatch.setenv("COLUMNS", "200")

    def run(tests, mark, *options, plugins=""):
        pytester.makepyfile(test_it=HEAD + tests.replace("MARK", mark))
        fast = ["--assert=plain", "--tb=short"]
        return run_pytest(pytester, *fast, *options, plugins=f"{mark} {plugins}", timeout=120)

    return run


TOO_LONG = """
from trio_gossip.testing import alarm

@pytest.mark.MARK
async def test_waiting(gossip_network):
    async with gossip_network.clusters("a", "b"):
        async with gossip_network.random_faults():
            await gossip_network.run_for(6)
            send_inside_trio(signal.SIGALRM)
            await gossip_network.run_for(60)

@pytest.mark.MARK
async def test_blocking(gossip_network, monkeypatch):
    monkeypatch.setattr(alarm, "GRACE_SECONDS", 0.01)
    async with gossip_network.clusters("a"):
        signal.raise_signal(signal.SIGALRM)
        threading.Event().wait()

def test_without_members(gossip_network):
    signal.raise_signal(signal.SIGALRM)

@pytest.mark.MARK
async def test_next(gossip_network):
    async with gossip_network.clusters("a", "b"):
        await gossip_network.run_for(1)
"""


@needs_signals
@pytest.mark.parametrize("mark", ["trio", "asyncio", pytest.param("anyio", marks=pytest.mark.slow)])
def test_pytest_timeout_fails_a_test_with_its_own_message_and_the_next_one_runs(run, mark):
    result = run(TOO_LONG, mark, "--timeout=100", plugins="timeout")
    result.assert_outcomes(failed=3, passed=1)
    result.stdout.fnmatch_lines(
        [
            "E * virtual second 6, and was waiting at test_it.py:* in test_waiting",
            "the random faults:",
            "FAILED *test_waiting - Failed: Timeout*",
            "FAILED *test_blocking - Failed: Timeout*",
            "FAILED *test_without_members - Failed: Timeout*",
        ]
    )


OWN_ALARM = """
def ring(*_):
    pytest.fail("rings")

signal.signal(signal.SIGALRM, ring)

@pytest.mark.MARK
@pytest.mark.timeout(100, method="thread")
async def test_a_handler_from_before_the_test(gossip_network):
    assert signal.getsignal(signal.SIGALRM) is ring

@pytest.mark.MARK
@pytest.mark.timeout(100, method="signal")
async def test_a_handler_of_the_test(gossip_network):
    signal.signal(signal.SIGALRM, ring)
    async with gossip_network.clusters("a"):
        with pytest.raises(pytest.fail.Exception, match="rings"):
            signal.raise_signal(signal.SIGALRM)
"""


@needs_signals
def test_another_handler_of_sigalrm_is_left_alone(run):
    run(OWN_ALARM, "trio", plugins="timeout").assert_outcomes(passed=2)


INTERRUPTED = """
signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it

@pytest.fixture
async def members(gossip_network):
    async with gossip_network.clusters("a", "b"):
        yield

@pytest.mark.MARK
async def test_interrupted(gossip_network, members):
    send_inside_trio(signal.SIGINT)
    await gossip_network.run_for(60)

def test_next():
    pass
"""


@needs_signals
def test_ctrl_c_stops_pytest_under_anyio(run):
    result = run(INTERRUPTED, "anyio")
    assert result.ret == pytest.ExitCode.INTERRUPTED
    result.assert_outcomes()


JITTER = """
@pytest.fixture
def seeded(gossip_network):
    random.seed(42)

@pytest.mark.MARK
@pytest.mark.parametrize("has_jitter", [False, True])
async def test_it(gossip_network, seeded, has_jitter):
    jitter = random.random() if has_jitter else 0
    assert jitter in (0, random.Random(42).random()), "the kit has replaced the seed"
    async with gossip_network.clusters("a", "b", store="gossip.db") as (a, _):
        a.shared.set("key", b"1")
        async with gossip_network.random_faults("crash", "lossy", "pause"):
            await gossip_network.run_for(6 + jitter)
    pytest.fail("at the end")
"""


@pytest.mark.parametrize("mark", ["trio", "anyio"])
def test_only_a_test_that_has_used_random_is_told_to_seed_it(run, mark):
    output = run(JITTER, mark).stdout.str()
    _, steady, jittery = re.split(r"_+ test_it\[.*\] _+", output)
    assert "Failed: at the end" in steady
    assert "Failed: at the end" in jittery
    assert "random.seed" not in steady
    assert "begin with random.seed(gossip_network.seed)\nthe story" in jittery


SEARCHES = """
from trio_gossip import open_member

@pytest.mark.MARK
@pytest.mark.parametrize("notes", ["without", "with"])
async def test_it(gossip_network, notes):
    async def main(name):
        async with open_member(name):
            while True:
                await trio.sleep(1)
                if notes == "with":
                    gossip_network.note("writes the order")

    async with gossip_network.programs(main, "a"), gossip_network.random_faults():
        await gossip_network.run_for(6)
"""


def test_the_summary_names_a_search_that_had_no_line_to_aim_at(run):
    result = run(SEARCHES, "trio", "--gossip-seeds=2")
    result.assert_outcomes(passed=4)
    summary = result.stdout.str().partition("= blind searches =")[2]
    assert "gossip_network.note(" in summary
    assert re.findall(r"::(.+)", summary) == ["test_it[without] (2 seeds)"]
