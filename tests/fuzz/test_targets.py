"""Tests that run each fuzz target on its committed corpus and on inputs from Hypothesis."""

import functools

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.fuzz.seeds import SEEDS, seeds_of
from tests.fuzz.steps import STEPS_MAX, Entropy, read_steps, step
from tests.fuzz.targets import CORPUS, INPUT_BYTES_MAX, TARGETS, corpus_of
from tests.project.files import project_files

FILES_MAX = 44
FILE_BYTES_MAX = 1024


@pytest.mark.parametrize("target", TARGETS)
def test_every_corpus_input_passes_its_target(target, monkeypatch):
    """Findings must be reproducible, so no target may use the system's randomness."""

    def refuse(_):
        raise AssertionError("a target called os.urandom")

    monkeypatch.setattr("os.urandom", refuse)
    inputs = corpus_of(target)
    assert inputs, f"there is no corpus for {target}; see tests/fuzz/seeds.py"
    for path in inputs:
        try:
            TARGETS[target](path.read_bytes())
        except BaseException as error:
            error.add_note(f"the input is {path}")
            raise


@pytest.mark.parametrize("target", TARGETS)
def test_the_corpus_seeds_match_the_current_wire_format(target):
    """Run ``python -m tests.fuzz.seeds`` after changing the wire format."""
    for name, data in seeds_of(target).items():
        assert (CORPUS / target / name).read_bytes() == data, name


@pytest.mark.long
def test_the_corpus_stays_small():
    assert {path.parent.name for path in project_files(CORPUS)} == set(TARGETS) == set(SEEDS)
    for target in TARGETS:
        inputs = corpus_of(target)
        assert len(inputs) <= FILES_MAX
        for path in inputs:
            assert path.stat().st_size <= FILE_BYTES_MAX < INPUT_BYTES_MAX, path


# -- arbitrary bytes, arbitrary steps and mutated corpus inputs ------------------------


SLOW = settings(
    deadline=None,
    max_examples=60,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
STEPS = st.builds(step, st.integers(0, 255), st.binary(max_size=60))


@functools.cache
def mutated(target):
    """Return a strategy for corpus inputs with some bytes replaced, inserted or removed."""
    inputs = [path.read_bytes() for path in corpus_of(target)]
    mutations = st.lists(st.tuples(st.integers(0, 1023), st.integers(0, 6), st.binary(max_size=6)))
    return st.builds(_mutate, st.sampled_from(inputs), mutations)


def _mutate(data, mutations):
    for at, removed, new in mutations:
        start = at % (len(data) + 1)
        data = data[:start] + new + data[start + removed :]
    return data


@pytest.mark.long
@pytest.mark.parametrize("target", TARGETS)
@SLOW
@given(st.data())
def test_mutated_corpus_inputs_pass_their_target(target, data):
    TARGETS[target](data.draw(mutated(target)))


@pytest.mark.long
@pytest.mark.parametrize("target", TARGETS)
@SLOW
@given(st.binary(max_size=1) | st.binary(max_size=400), st.lists(STEPS, max_size=8))
def test_arbitrary_bytes_and_steps_pass_every_target(target, first, steps):
    TARGETS[target](first + b"".join(steps))


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 255), st.binary(max_size=300)), max_size=STEPS_MAX))
def test_steps_are_read_as_they_were_written(steps):
    assert list(read_steps(b"".join(step(op, chunk) for op, chunk in steps))) == steps


def test_a_step_length_beyond_the_input_is_truncated():
    assert list(read_steps(b"\x07\xff\xffabc")) == [(7, b"abc")]
    assert list(read_steps(b"\x07\xff")) == [(7, b"")]
    assert len(list(read_steps(b"\0" * 3000))) == STEPS_MAX


def test_entropy_never_repeats_itself_and_is_the_same_in_each_run():
    one, two = Entropy(1), Entropy(1)
    drawn = [one(8) for _ in range(100)]
    assert drawn == [two(8) for _ in range(100)]
    assert len(set(drawn)) == 100
    assert len(one(16)) == 16
    assert len(one(12)) == 12
