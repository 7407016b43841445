"""Tests of the fixture in projects that use pytest-asyncio or anyio."""

import pytest

from tests.project.files import ROOT
from tests.testing.nested_pytest import run_pytest

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.long

EXAMPLES = ROOT / "docs" / "examples"

TESTS = """
import asyncio, pytest, trio
from trio_gossip import open_member
{head}

@fixture
async def pair(gossip_network):
    async with open_member("a") as a, gossip_network.cluster("b", join="a") as b:
        yield a, b
        await asyncio.sleep(1)

@mark
async def test_with_a_fixture(gossip_network, pair):
    await gossip_network.crash("b")
    await pair[0].wait_member("b", state="failed")
    await asyncio.to_thread(pair[0].members)

@fixture
async def failing(gossip_network):
    async def main(name):
        async with open_member(name):
            await asyncio.sleep(1)
            raise KeyError(name)

    async with gossip_network.programs(main, "a"):
        yield

@mark
async def test_time_is_virtual_from_the_first_line(gossip_network):
    await asyncio.sleep(1000)
    assert gossip_network.now == 1000

@mark
async def test_the_loop_is_restored():
    assert "time" not in vars(asyncio.get_running_loop())
    assert not trio.lowlevel.in_trio_run()
"""

ON_TRIO = """
async def test_without_a_mark(gossip_network):
    async with gossip_network.cluster("a"):
        await trio.sleep(10)
"""

FAILING_FIXTURE = """
@mark
@pytest.mark.xfail(raises=KeyError, strict=True, reason="the error must fail the test")
async def test_a_program_of_a_fixture_fails_the_test(failing):
    await asyncio.sleep(5)
"""

ASYNCIO = "import pytest_asyncio\nmark, fixture = pytest.mark.asyncio, pytest_asyncio.fixture"
ANYIO = """mark, fixture = pytest.mark.anyio, pytest.fixture
@pytest.fixture
def anyio_backend(): return "asyncio"
"""
UNMARKED = "mark, fixture = lambda test: test, pytest.fixture"
SCOPES = "asyncio_default_fixture_loop_scope = {0}\nasyncio_default_test_loop_scope = {0}\n"


def run(pytester, plugins, *options):
    fast = ["--assert=plain", "--tb=short"]
    return run_pytest(pytester, *fast, *options, plugins=plugins, timeout=120)


@pytest.mark.parametrize(
    ("plugins", "head", "ini"),
    [
        ("asyncio anyio trio", ASYNCIO + ON_TRIO + FAILING_FIXTURE, SCOPES.format("session")),
        ("asyncio", UNMARKED, SCOPES.format("function") + "asyncio_mode = auto"),
        ("anyio trio", ANYIO + ON_TRIO, ""),
        ("anyio", ANYIO + FAILING_FIXTURE, ""),
    ],
    ids=["strict with one loop", "auto alone", "anyio with trio", "anyio alone"],
)
def test_the_fixture_works_under_pytest_asyncio_and_anyio(pytester, plugins, head, ini):
    pytester.makeini(f"[pytest]\nfilterwarnings = error\n{ini}")
    pytester.makepyfile(TESTS.format(head=head))
    result = run(pytester, plugins)
    result.assert_outcomes(passed=3 + (ON_TRIO in head), xfailed=int(FAILING_FIXTURE in head))


MISTAKES = """
import asyncio, pytest

async def test_no_mark(gossip_network):
    await asyncio.sleep(1)

async def test_no_mark_for_a_task(gossip_network):
    gossip_network.create_task("a", None)

def test_not_async(gossip_network):
    async def main():
        async with gossip_network.cluster("a"):
            pass
    asyncio.run(main())

@pytest.mark.trio
@pytest.mark.asyncio
async def test_two_plugins(gossip_network):
    pass
"""


def test_a_wrong_mark_is_explained(pytester):
    pytester.makeini("[pytest]\n" + SCOPES.format("function"))
    pytester.makepyfile(MISTAKES)
    run(pytester, "asyncio trio").stdout.fnmatch_lines_random(
        [
            "E *to run on asyncio, a test has to be async and marked*",
            "E *create_task() needs a test on asyncio*",
            "E *this network runs on trio; for asyncio, make the test async*",
            "both pytest-trio and pytest-asyncio claim this test*",
        ]
    )


def test_the_rolling_deploy_example_passes_its_test(pytester):
    run(pytester, "asyncio", EXAMPLES / "rolling_deploy").assert_outcomes(passed=1)


def test_the_chat_example_passes_its_tests(pytester):
    run(pytester, "asyncio", EXAMPLES / "chat").assert_outcomes(passed=5)


def test_the_mark_of_anyio_alone_runs_a_test_on_asyncio(pytester):
    head = "mark, fixture = pytest.mark.anyio, pytest.fixture"
    pytester.makepyfile(TESTS.format(head=head))
    result = run(pytester, "anyio trio", "-k", "test_time_is_virtual")
    result.assert_outcomes(passed=1, skipped=1)


def test_a_runner_may_import_the_packages_before_pytest(pytester):
    pytester.makepyfile("def test_nothing(): assert True")
    code = "import trio_gossip, trio_gossip_transports, pytest\n"
    code += "pytest.main(['-Werror', '-pno:asyncio'])"
    pytester.runpython_c(code).stdout.fnmatch_lines(["*1 passed*"])
