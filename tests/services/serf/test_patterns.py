"""Go's regular expressions, as Serf uses them for tags."""

import random
import re

import pytest

from tests.services.serf.pattern_cases import CASES, INVALID, TAGS
from trio_gossip.services._serf.pattern_syntax import NESTING_MAX, PatternError
from trio_gossip.services._serf.patterns import Budget, matches


@pytest.mark.parametrize(("tag", "pattern", "expected"), CASES)
def test_a_pattern_gives_the_same_result_as_in_go(tag, pattern, expected):
    assert matches(pattern, TAGS.get(tag, ""), Budget()) is expected


@pytest.mark.parametrize(
    "pattern",
    [*INVALID, r"\p{Greek}", "(" * 500 + ")" * 500, "a{1000}" * 100, "(" + "|" * 900 + "){1000}"],
    ids=lambda pattern: pattern[:20],
)
def test_an_invalid_or_expensive_pattern_is_refused(pattern):
    with pytest.raises(PatternError):
        matches(pattern, "web-01", Budget())


def test_the_deepest_nesting_is_accepted():
    assert matches("(" * NESTING_MAX + "a" + ")+" * NESTING_MAX, "a", Budget())


def test_the_m_and_s_flags_control_newline_matching():
    patterns = ["a$", "(?m)a$", "^b", "(?m)^b", "a.b", "(?s)a.b", "b$"]
    found = [each for each in patterns if matches(each, "a\nb\n", Budget())]
    assert found == ["(?m)a$", "(?m)^b", "(?s)a.b"]


@pytest.mark.long
def test_random_patterns_agree_with_re_where_both_have_the_same_syntax():
    rng = random.Random(1)

    def draw(depth):
        if not depth or rng.random() < 0.2:
            return rng.choice(["a", "b", ".", "[^a]", r"\w", r"\b", "^", "$", ""])
        repetition = rng.choice(["", "", "*", "+", "?", "{2}", "{0,2}", "{2,}", "*?"])
        return f"({draw(depth - 1)}{rng.choice(['', '', '|'])}{draw(depth - 1)}){repetition}"

    for _ in range(2000):
        pattern = f"^{draw(2)}{draw(2)}$"
        text = "".join(rng.choices("ab-", k=rng.randrange(6)))
        assert matches(pattern, text, Budget()) is bool(re.search(pattern, text)), (pattern, text)


@pytest.mark.long
def test_arbitrary_text_is_matched_or_refused():
    rng = random.Random(1)
    outcomes = set()
    for _ in range(1000):
        pattern = "".join(rng.choices(r"\\()[]{}?*+|^$.-:,<>01apPxQEié", k=rng.randrange(9)))
        try:
            outcomes.add(matches(pattern, "a-0é", Budget()))
        except PatternError:
            outcomes.add(None)
    assert outcomes == {True, False, None}
