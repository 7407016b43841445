"""``make mutants`` counts a planted bug only if a test notices its effect."""

import json
from types import SimpleNamespace

import attrs
import pytest

from tests.mutants import CATALOGUE, Patch, forking, noticing
from trio_gossip.engine._core import Engine
from trio_gossip.testing.scenarios.player import play
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Step

NAME = CATALOGUE[0].name
TOO_LONG = Step(at=0.1, kind="meta-too-long", names=("n01",), amount=700.0)


@pytest.fixture(autouse=True)
def noticed(tmp_path, monkeypatch):
    """Return a file that takes the place of ``noticed.json``."""
    path = tmp_path / "noticed.json"
    path.write_text(json.dumps({NAME: "an_earlier_test"}))
    monkeypatch.setattr(noticing, "NOTICED", path)
    return path


def raises_on_purpose(original, self, meta, *, now):
    raise IndexError


def makes_the_library_raise(original, self, meta, *, now):
    original(None, meta, now=now)


def calls_a_missing_method(original, self, meta, *, now):
    self.renamed()


def sets_a_missing_field(original, self, meta, *, now):
    attrs.evolve(TOO_LONG, renamed=1)


def run_scenario(item, **options):
    """Stand in for a test that fails because the simulator has caught an exception."""
    report = play(Scenario(seed=1, nodes=2, seconds=0.2, steps=(TOO_LONG,)), checkers=[])
    return [SimpleNamespace(failed="no-crash" in report.broken)]


# Python warns of a fork beside other threads, such as those of a worker of xdist.
@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize(
    ("wrapper", "error_name"),
    [
        (raises_on_purpose, ""),
        (makes_the_library_raise, ""),
        (calls_a_missing_method, "AttributeError"),
        (sets_a_missing_field, "TypeError"),
    ],
)
def test_only_a_mutants_own_crash_is_reported_although_the_simulator_catches_it(
    monkeypatch, wrapper, error_name
):
    def plant(patch):
        patch.wrap(Engine, "update_meta", wrapper)

    monkeypatch.setattr(forking, "runtestprotocol", run_scenario)
    mutant = attrs.evolve(CATALOGUE[0], plant=plant)
    test, crash = noticing.try_mutant(mutant, [SimpleNamespace(nodeid="a_test")])
    assert test == "a_test"
    assert crash.partition("(")[0] == error_name


def test_a_crash_in_an_entry_of_a_dispatch_table_is_reported():
    table = {"encode": str}
    crashes = []
    patch = Patch()
    patch.on_crash = crashes.append
    patch.item(table, "encode", lambda message: message.renamed)
    with pytest.raises(AttributeError) as raised:
        table["encode"](1)
    assert crashes == [raised.value]


def test_a_noticed_bug_passes_the_run_and_is_recorded(noticed):
    assert noticing.report([NAME], [(NAME, "a_test", "")]) == 0
    assert json.loads(noticed.read_text()) == {NAME: "a_test"}


@pytest.mark.parametrize(
    ("test", "crash", "text"),
    [
        pytest.param("", "", "NOT NOTICED", id="no test failed"),
        pytest.param(
            "a_test", "KeyError()", "CRASHES IN ITS OWN CODE: KeyError()", id="it crashed"
        ),
    ],
)
def test_a_bug_whose_effect_is_not_noticed_fails_the_run(noticed, capsys, test, crash, text):
    assert noticing.report([NAME], [(NAME, test, crash)]) == 1
    assert f"{NAME}: {text}" in capsys.readouterr().out
    assert json.loads(noticed.read_text()) == {}


def test_a_bug_that_no_worker_has_tried_fails_the_run():
    assert noticing.report([NAME], []) == 1
