"""Tests that the example in the testing guide passes and that the output shown is current."""

from __future__ import annotations

import re
import shlex
import sys
from importlib import import_module
from itertools import pairwise
from types import ModuleType

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.project.files import ROOT, project_files
from tests.testing.nested_pytest import run_pytest
from tests.tiers import first_in_ci, slow

pytest_plugins = ["pytester"]


def load() -> ModuleType:
    """Import the module that generates the documented output, which is not in a package."""
    folder = str(ROOT / "docs" / "_ext")
    sys.path.insert(0, folder)
    try:
        return import_module("outputs")
    finally:
        sys.path.remove(folder)


outputs = load()
REGENERATE = "out of date; regenerate with: python docs/_ext/outputs.py"


@pytest.fixture
def run(pytester):
    """Return a function that runs pytest on some files, and returns its output."""

    def run(files: dict[str, str], options: str) -> str:
        for name, text in (outputs.example("pytest.ini") | files).items():
            (pytester.path / name).write_text(text)
        return outputs.plain(run_pytest(pytester, "-q", *shlex.split(options)).stdout.str())

    return run


def shown(name: str) -> str:
    return (ROOT / "docs" / "testing" / "output" / f"{name}.txt").read_text()


def last_line(output: str) -> str:
    return output.splitlines()[-1]


def notes_and_faults(name: str) -> list[list[str]]:
    """Return the words of each line that the page shows of a story, from the member on."""
    return [line.split() for line in re.findall(r"(?m)^ +[\d.]+ (?:fault|note) (.+)", shown(name))]


# -- the walkthrough --------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("name", outputs.BUGS)
def test_the_command_in_a_report_of_the_walkthrough_replays_that_report(run, name: str):
    options = last_line(shown(name)).removeprefix("to replay: pytest ")
    output = run(outputs.box_office(outputs.BUGS[name]), options)
    _result_of_shrinking, _, report = shown(name).partition("\n")
    assert outputs.excerpt(output, outputs.STORY_LINES) == report, REGENERATE


@pytest.mark.slow
@pytest.mark.parametrize("name", outputs.BUGS)
def test_the_search_of_the_walkthrough_finds_and_shrinks_the_bug(name: str):
    assert outputs.search(outputs.BUGS[name]) == shown(name), REGENERATE


def test_the_first_report_ends_with_a_write_that_has_no_read():
    *_, before, last = notes_and_faults("first_bug")
    assert "was sold twice" in shown("first_bug")
    assert last[1] == "writes"
    assert before[1] != "reads"


def test_in_the_second_report_a_member_resumes_and_writes_an_old_number():
    lines = notes_and_faults("second_bug")
    writes = [line for line in lines if line[1] == "writes"]
    (late,) = [later for earlier, later in pairwise(writes) if int(later[2]) < int(earlier[2])]
    assert "was sold twice" in shown("second_bug")
    assert [late[0], "resume"] in lines[: lines.index(late)]


@pytest.mark.long
def test_the_first_regression_test_fails_without_its_fix(run):
    output = run(outputs.box_office("Office"), "-k returns")
    assert "assert 2 == 3" in output


@pytest.mark.long
def test_the_first_fix_passes_its_regression_test_but_not_the_second(run):
    output = run(outputs.box_office("RereadingOffice"), "-k 'not twice'")
    assert "assert 3 == 4" in output
    assert last_line(output).startswith("1 failed, 1 passed")


# In batches, because a slow machine needs so long for all the seeds that it passes for a hang.
@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 100, 20))
def test_the_fixed_box_office_passes_with_a_hundred_seeds(run, first: int):
    output = run(outputs.box_office("CarefulOffice"), f"--gossip-seed={first} --gossip-seeds=20")
    assert last_line(output) == "60 passed"


# -- the logins -------------------------------------------------------------------------

WITHOUT_FLUSH = outputs.example("test_logins.py", "    await sessions.flush(timeout=5)\n", "")


@pytest.mark.long
@pytest.mark.parametrize("seeds", [1, slow(30)])
def test_the_logins_pass(run, seeds: int):
    output = run(outputs.example("test_logins.py"), f"--gossip-seeds={seeds}")
    assert last_line(output) == f"{2 * seeds} passed"


@pytest.mark.long
def test_without_the_flush_a_random_crash_loses_a_login(run):
    output = run(WITHOUT_FLUSH, "-k confirmed -x --gossip-seeds=30")
    lost = re.search(r"AssertionError: assert \[('user-\d+')", output)[1]
    assert re.search(rf"dies before any peer has its change of .*{lost}", output)


@pytest.mark.long
def test_a_power_cut_reveals_the_missing_flush_that_a_crash_hides(run):
    test = WITHOUT_FLUSH["test_logins.py"]
    only_crash = test.replace('gossip_network.isolate("a")', "")
    files = {"test_cut.py": test, "test_crash.py": only_crash}
    output = run(files, "-k power_cut")
    assert re.findall(r"(?m)^FAILED (\w+)", output) == ["test_cut"]
    assert last_line(output).startswith("1 failed, 1 passed")


# -- the work distributor ---------------------------------------------------------------


def distributor(version: str) -> dict[str, str]:
    tests = outputs.example("test_work_distributor.py", "return CAREFUL", f"return {version}")
    return outputs.example("work_distributor.py") | tests


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "seeds"), [(0, 1), *(slow(first, 20) for first in range(0, 100, 20))]
)
def test_the_careful_distributor_passes_all_of_its_tests(run, first: int, seeds: int):
    output = run(distributor("CAREFUL"), f"--gossip-seed={first} --gossip-seeds={seeds}")
    assert last_line(output) == f"{5 * seeds} passed"


@pytest.mark.long
@pytest.mark.parametrize(("version", "result"), [("MAJORITY", "passed"), slow("FIRST", "failed")])
def test_the_distributor_needs_a_majority_to_pass_the_partition_test(
    run, version: str, result: str
):
    output = run(distributor(version), "-k in_a_partition")
    assert last_line(output) == f"1 {result}, 4 deselected"


@pytest.mark.slow
def test_only_some_seeds_show_the_race_of_the_majority_version(run):
    output = run(distributor("MAJORITY"), "-k short_outage --gossip-seeds=20")
    assert re.fullmatch(r"\d+ failed, \d+ passed, 80 deselected", last_line(output))


# -- other output -----------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("name", first_in_ci(1, list(outputs.PROGRAMS)))
def test_the_documented_program_output_is_current(name: str):
    assert shown(name) == outputs.program(name), REGENERATE


@pytest.mark.long
def test_the_documented_story_is_current():
    assert shown("story") == outputs.story(), REGENERATE


@pytest.mark.long
def test_every_stored_output_is_included_in_a_page():
    folder = ROOT / "docs" / "testing"
    pages = "".join(path.read_text() for path in project_files(ROOT / "docs", ".md"))
    kept = {path.stem for path in project_files(folder / "output")}
    assert kept == {*outputs.PROGRAMS, *outputs.BUGS, "story"}
    assert kept == set(re.findall(r"output/(\w+)\.txt", pages))


def test_durations_and_object_addresses_are_stripped_from_output():
    text = "1 passed in 0.51s\n<X object at 0x7f0a>  \n2 failed in 61.20s (0:01:01)\n"
    assert outputs.plain(text) == "1 passed\n<X object>\n2 failed\n"


@pytest.mark.long
def test_hypothesis_finds_two_leaders():
    sys.path.insert(0, str(ROOT / "docs" / "examples"))
    try:
        machine = import_module("one_leader").OneLeader
    finally:
        sys.path.pop(0)
    short = settings(
        max_examples=100,
        stateful_step_count=15,
        deadline=None,
        derandomize=True,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    with pytest.raises(AssertionError, match="lead"):
        run_state_machine_as_test(machine, settings=short)


@pytest.mark.long
async def test_a_write_survives_a_partition(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        gossip_network.partition({"a"}, {"b", "c"})
        await b.wait_member("a", state="failed")
        c.shared.set_json("beta", True)
        gossip_network.heal()
        with a.shared.changes("beta") as changes:
            await anext(changes)
        assert a.shared.get_json("beta") is True
