"""Which figures of a name show an outage, and which only show load or a race."""

import pytest

from trio_gossip.services._rpc.figures import SILENCE_SECONDS, UNANSWERED_MIN, call_table
from trio_gossip.services._rpc.tally import CallTally, OpenCall

NOW = 1000.0
LONG_AGO = 2 * SILENCE_SECONDS


def figures_after(outcome, *open_calls):
    """Return the figures of a caller whose only ended calls have just gone unanswered."""
    tally = CallTally("made")
    for _ in range(UNANSWERED_MIN):
        tally.record_unanswered("work", outcome, NOW)
    return list(tally.figures((), NOW, open_calls))


def row_of(*figures):
    (row,) = call_table(("a", each) for each in figures)["calls"]
    return row


@pytest.mark.parametrize(
    ("outcome", "open_calls", "is_outage"),
    [
        pytest.param("refused", [], True, id="nobody takes the calls"),
        pytest.param("refused", [OpenCall("work", 1)], False, id="slow calls fill the slots"),
        pytest.param("refused", [OpenCall("work", LONG_AGO)], True, id="hung calls do"),
        pytest.param("refused", [OpenCall("work", LONG_AGO, True)], False, id="old streams do"),
        pytest.param("withdrawn", [OpenCall("work", LONG_AGO, True)], True, id="new streams hang"),
        pytest.param("withdrawn", [OpenCall("work", 1, True)], False, id="a new stream yields"),
    ],
)
def test_unanswered_calls_are_an_outage_unless_open_ones_explain_them(
    outcome, open_calls, is_outage
):
    assert row_of(figures_after(outcome, *open_calls))["is_unanswered"] is is_outage


@pytest.mark.parametrize(
    ("outcome", "member", "has_winner", "failing"),
    [
        pytest.param("withdrawn", "b", False, ["b"], id="given up"),
        pytest.param("withdrawn", "b", True, [], id="lost races"),
        pytest.param("refused", "b", False, [], id="refused"),
        pytest.param("withdrawn", "", False, [], id="no member is known"),
    ],
)
def test_a_member_is_failing_if_its_callers_give_up_without_an_answer_from_elsewhere(
    outcome, member, has_winner, failing
):
    tally = CallTally("made")
    if has_winner:
        tally.record("work", "answered", 0.01, NOW, member="c")
    for _ in range(UNANSWERED_MIN):
        tally.record("work", outcome, 0.01, NOW, member=member)
    assert row_of(list(tally.figures((), NOW + SILENCE_SECONDS)))["failing_members"] == failing
