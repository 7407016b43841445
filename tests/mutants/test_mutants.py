"""The mutant catalogue is consistent: each mutant can be applied and completely reverted."""

from __future__ import annotations

import json
import re
import subprocess
import sys

import pytest

from tests.mutants import CATALOGUE, POINTS, THEMES, Mutant, Patch, PatchError
from tests.mutants.noticing import NOT_QUICK, NOTICED, QUICK
from tests.project.files import ROOT
from trio_gossip.codec._native import codec
from trio_gossip.codec._native.frame_coders import FRAME_CODERS, FRAME_ENCODERS
from trio_gossip.codec._native.message_coders import MESSAGE_ENCODERS
from trio_gossip.engine._claims.conflicts import Takeover
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._claims.writer import TableWriter
from trio_gossip.engine._detector.lifeguard import Suspicion
from trio_gossip.engine._turn.health import Awareness
from trio_gossip.engine.membership._table import Membership

KEBAB = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*")
BY_NAME = {mutant.name: mutant for mutant in CATALOGUE}


def inventory() -> dict[tuple[str, str], object]:
    """Return all attributes of the library's modules and classes, and the dispatch tables."""
    found: dict[tuple[str, str], object] = {}
    for name, module in list(sys.modules.items()):
        if not name.startswith("trio_gossip.") or module is None:
            continue
        for key, value in list(vars(module).items()):
            found[name, key] = value
            if isinstance(value, type) and value.__module__.startswith("trio_gossip"):
                found.update(
                    ((f"{name}.{key}", attribute), stored)
                    for attribute, stored in vars(value).items()
                )
    for table in (MESSAGE_ENCODERS, FRAME_CODERS, FRAME_ENCODERS):
        found.update(((str(id(table)), str(key)), value) for key, value in table.items())
    return found


def collect_quick_tests(files: set[str]) -> set[str]:
    """Return the ids of the tests that `make test` selects in these files."""
    collected = subprocess.run(
        [sys.executable, "-m", "pytest", "--collect-only", "-q", "-m", QUICK, *sorted(files)],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    assert collected.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), (
        collected.stdout + collected.stderr
    )
    return set(collected.stdout.splitlines())


def test_every_mutant_has_a_unique_name() -> None:
    assert len(BY_NAME) == len(CATALOGUE)


def test_every_theme_and_every_memberlist_fix_has_a_mutant() -> None:
    assert {mutant.theme for mutant in CATALOGUE} == set(THEMES.split())
    assert {mutant.point for mutant in CATALOGUE} - {None} == set(POINTS)


def test_every_mutant_has_a_valid_name_a_description_and_a_reason() -> None:
    for mutant in CATALOGUE:
        assert KEBAB.fullmatch(mutant.name), mutant.name
        assert mutant.description, mutant.name
        assert mutant.why, mutant.name


def test_every_mutant_is_killed_by_a_quick_test(request: pytest.FixtureRequest) -> None:
    noticed = json.loads(NOTICED.read_text())
    assert noticed.keys() == BY_NAME.keys(), "run `make mutants`"
    missing = set(noticed.values()) - {
        item.nodeid
        for item in request.session.items
        if not any(item.get_closest_marker(name) for name in NOT_QUICK)
    }
    if missing:  # this run may have collected only a part of the suite
        missing -= collect_quick_tests({test.partition("::")[0] for test in missing})
    assert not missing, "remove the mark from these tests, or run `make mutants`"


def test_mutants_run_against_the_tests_that_make_test_selects() -> None:
    recipe = (ROOT / "Makefile").read_text().partition("\ntest:")[2].partition("\n\n")[0]
    assert f'-m "{QUICK}"' in recipe


@pytest.mark.long
def test_every_mutant_can_be_applied_and_fully_reverted() -> None:
    before = inventory()
    for mutant in CATALOGUE:
        with mutant.applied() as patch:
            assert patch.changed, mutant.name
    after = inventory()
    assert after.keys() == before.keys()
    assert [key for key in before if after[key] is not before[key]] == []


@pytest.mark.long
def test_a_mutant_is_applied_inside_its_context() -> None:
    before = inventory()
    with BY_NAME["health-score-is-inverted"].applied():
        planted = inventory()
    assert [key for key in before if planted[key] is not before[key]]


def test_nested_mutants_are_reverted_in_reverse_order() -> None:
    bug = BY_NAME["health-score-is-inverted"]
    original = vars(Awareness)["apply"]
    with bug.applied():
        alone = vars(Awareness)["apply"]
        with pytest.raises(ZeroDivisionError), bug.applied():
            1 / (vars(Awareness)["apply"] is alone)  # raises if the second mutant is applied
        assert vars(Awareness)["apply"] is alone
    assert vars(Awareness)["apply"] is original


def test_a_mutant_that_fails_to_apply_is_rolled_back() -> None:
    original = vars(Awareness)["apply"]

    def plant(patch: Patch) -> None:
        patch.wrap(Awareness, "apply", lambda original, self, delta: None)
        patch.wrap(Awareness, "gone", lambda original, self: None)

    half = Mutant("half", "It is planted in part.", "none", "slip", None, plant)
    with pytest.raises(PatchError, match="Awareness has no gone of its own"), half.applied():
        pytest.fail("the context was entered")
    assert vars(Awareness)["apply"] is original


@pytest.mark.parametrize(
    ("owner", "name", "wrapper", "text"),
    [
        (Claims, "renamed", lambda original, self: None, "no renamed of its own"),
        (TableWriter, "reap", lambda original, self, member: None, "takes"),
        (TableWriter, "reap", lambda original, self: None, "takes"),
        (Membership, "__slots__", lambda original: None, "is no function"),
        (codec, "PARTS_MAX", lambda original: None, "is no function"),
    ],
)
def test_wrapping_a_missing_or_mismatched_attribute_raises(owner, name, wrapper, text) -> None:
    with pytest.raises(PatchError, match=text):
        Patch().wrap(owner, name, wrapper)


def test_patching_an_inherited_attribute_on_a_subclass_raises() -> None:
    class Table(Membership):
        pass

    with pytest.raises(PatchError, match="of its own"):
        Patch().wrap(Table, "get", lambda original, self, name: None)


def test_patching_a_missing_dict_key_raises() -> None:
    with pytest.raises(PatchError, match="no 99"):
        Patch().item({1: 2}, 99, 3)


def test_patched_properties_and_static_methods_keep_their_kind() -> None:
    patch = Patch()
    patch.wrap(Suspicion, "confirmations", lambda original, self: 7 + original(self))
    patch.wrap(Takeover, "_is_elsewhere", lambda original, pending, entry: 5)
    try:
        assert Suspicion(1, 0.0, 1.0, 2.0, 2, ["a"]).confirmations == 7
        assert isinstance(vars(Takeover)["_is_elsewhere"], staticmethod)
        assert Takeover._is_elsewhere(None, None) == 5
        assert patch.calls == 2
    finally:
        patch.undo()
    assert Suspicion(1, 0.0, 1.0, 2.0, 2, ["a"]).confirmations == 0
