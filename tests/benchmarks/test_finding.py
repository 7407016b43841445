"""Each program of ``bench_finding.py`` has a mistake that faults reveal, and its twin has none."""

import sys

import pytest

from tests.benchmarks.test_smoke import BENCHMARKS
from tests.tiers import only_in_ci

PROGRAMS = sorted(path.stem for path in (BENCHMARKS / "finding/programs").glob("[a-z]*.py"))
ONE_FOR_EACH_LOOP = ["database_closed_early", "stream_retry_appends"]

pytestmark = pytest.mark.long


@pytest.fixture
def play(monkeypatch):
    """Return a function that runs a program, and unload the benchmark's modules afterwards."""
    monkeypatch.syspath_prepend(BENCHMARKS)
    from finding import runs

    def play(program, injector, *, fixed):
        outcome = runs.play(runs.Case(program, injector, fixed, seed=0))
        assert outcome.error is None
        return outcome

    yield play
    for name in [name for name in sys.modules if name.partition(".")[0] == "finding"]:
        del sys.modules[name]


@pytest.mark.parametrize("program", only_in_ci(ONE_FOR_EACH_LOOP, PROGRAMS))
def test_a_witness_fails_only_the_faulty_version(play, program):
    assert play(program, "witness", fixed=False).damage
    assert play(program, "witness", fixed=True).damage is None


@pytest.mark.parametrize("program", only_in_ci(ONE_FOR_EACH_LOOP, PROGRAMS))
def test_a_mistake_does_no_damage_without_faults(play, program):
    assert play(program, "none", fixed=False).damage is None
