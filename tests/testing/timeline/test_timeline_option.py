"""``--gossip-timeline`` in a sample project."""

import re

import pytest

from tests.testing.nested_pytest import run_pytest

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.long

TESTS = """
import pytest

@pytest.mark.parametrize("path", ["../a b", "../a/b"])
async def test_fails(gossip_network, path):
    async with gossip_network.clusters("a"):
        assert path == "<b>"

async def test_passes(gossip_network):
    async with gossip_network.clusters("a"):
        pass

async def test_needs_one_fault(gossip_network):
    async with gossip_network.clusters("a"), gossip_network.random_faults(up_to={"pause": 0.1}):
        await gossip_network.run_for(8)
    assert not gossip_network.injected
"""


def run(pytester, *options):
    pytester.makepyfile(test_it=TESTS)
    return run_pytest(pytester, *options)


def named_files(pytester, result):
    return [
        pytester.path / name for name in re.findall(r"(?m)^timeline: (.+)", result.stdout.str())
    ]


def test_each_failed_run_gets_a_file_that_its_report_names(pytester):
    result = run(pytester, "-k", "not one_fault", "--gossip-seeds=2", "--gossip-timeline=new/dir")
    result.assert_outcomes(failed=4, passed=2)
    files = named_files(pytester, result)
    assert len(set(files)) == 4
    assert sorted(files) == sorted((pytester.path / "new" / "dir").iterdir())
    assert "&lt;b&gt;" in files[0].read_text(encoding="utf-8"), "the page shows the error"


def test_shrinking_adds_only_the_file_of_the_smallest_failure(pytester):
    options = ["--gossip-faults=1,2", "--gossip-shrink", "--gossip-timeline=drawn"]
    result = run(pytester, "-k", "one_fault", *options)
    first, shrunk = named_files(pytester, result)
    assert sorted([first, shrunk]) == sorted((pytester.path / "drawn").iterdir())
    faults = [file.read_text(encoding="utf-8").count(" pause a for ") for file in (first, shrunk)]
    assert faults == [2, 1]
    result.stdout.fnmatch_lines(["timeline: *", "the random faults:", "*pause*", "to replay: *"])


def test_a_folder_that_cannot_be_created_is_refused_before_any_test(pytester):
    result = run(pytester, "--gossip-timeline=test_it.py")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["ERROR: --gossip-timeline: *test_it.py*"])


def test_a_file_that_cannot_be_written_hides_no_failure(pytester):
    pytester.makeconftest("""
        import shutil
        def pytest_runtest_call():
            shutil.rmtree("drawn", ignore_errors=True)
    """)
    result = run(pytester, "-k", "test_fails", "--gossip-timeline=drawn")
    result.assert_outcomes(failed=2)
    result.stdout.fnmatch_lines(["timeline: not written: *No such file*"])
