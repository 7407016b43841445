"""Tests that the example in the testing guide passes and that the output shown is current."""

from __future__ import annotations

import re
import sys
from importlib import import_module
from types import ModuleType

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.project.files import ROOT, project_files
from tests.tiers import first_in_ci, only_in_ci

SEED_SHOWN = 3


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


def shown(name: str) -> str:
    return (ROOT / "docs" / "testing" / "output" / f"{name}.txt").read_text()


@pytest.mark.long
def test_the_fixed_example_passes_all_of_its_tests():
    assert "5 passed" in outputs.tests("CAREFUL").splitlines()


@pytest.mark.slow
def test_the_fixed_example_passes_with_a_hundred_seeds():
    assert "500 passed" in outputs.tests("CAREFUL", "--gossip-seeds=100").splitlines()


@pytest.mark.long
def test_the_majority_version_of_the_example_passes_the_partition_test():
    output = outputs.tests("MAJORITY", "-k", "in_a_partition")
    assert "1 passed, 4 deselected" in output.splitlines()


def test_some_seeds_show_the_race_and_the_page_replays_one_of_them():
    failing = re.findall(r"^FAILED .+\[seed=(\d+)\]", shown("seeds"), re.MULTILINE)
    assert 0 < len(failing) < 20
    assert failing[0] == str(SEED_SHOWN)
    assert "0" not in failing, "the page says that the default seed passes"
    assert shown("replay").count(f"--gossip-seed={SEED_SHOWN}") == 1
    assert f"seed {SEED_SHOWN}; to reproduce" in shown("replay")


@pytest.mark.long
@pytest.mark.parametrize("name", first_in_ci(1, list(outputs.PROGRAMS)))
def test_the_documented_program_output_is_current(name: str):
    assert shown(name) == outputs.program(name), REGENERATE


@pytest.mark.long
@pytest.mark.parametrize("name", only_in_ci(["partition", "replay", "story"], list(outputs.TESTS)))
def test_the_documented_pytest_output_is_current(name: str):
    version, *arguments = outputs.TESTS[name]
    assert shown(name) == outputs.tests(version, *arguments), REGENERATE


@pytest.mark.long
def test_every_stored_output_is_included_in_a_page():
    folder = ROOT / "docs" / "testing"
    pages = "".join(path.read_text() for path in project_files(ROOT / "docs", ".md"))
    kept = {path.stem for path in project_files(folder / "output")}
    assert kept == {*outputs.PROGRAMS, *outputs.TESTS}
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
