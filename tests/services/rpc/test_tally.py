"""The ring of time buckets, and the table that is made from it."""

import pytest

from trio_gossip.services._rpc.figures import call_table, decode_figures, encode_figures
from trio_gossip.services._rpc.tally import FAILING_MEMBERS_MAX, NAMES_MAX, CallTally


def tally_of(now=1000.0, name="work", **counts):
    tally = CallTally("made")
    for outcome, count in counts.items():
        for _ in range(count):
            tally.record(name, outcome, 0.02, now, "OSError" if outcome == "raised" else "")
    return tally


def rows(*tallies, now=1000.0, streams=()):
    return call_table(("a", list(tally.figures(streams, now))) for tally in tallies)["calls"]


@pytest.mark.parametrize(
    ("counts", "is_failing"),
    [
        ({"answered": 19, "raised": 1}, False),
        ({"answered": 18, "raised": 1}, True),
        ({"answered": 18, "lost": 1}, True),
        ({"answered": 18, "timed_out": 1, "refused": 100}, True),
        ({"answered": 18, "invalid": 1}, True),
        ({"refused": 5, "withdrawn": 5}, False),
    ],
)
def test_a_name_fails_at_once_above_five_percent(counts, is_failing):
    (row,) = rows(tally_of(**counts))
    assert row["is_failing"] is is_failing


def test_a_failure_leaves_the_minute_and_then_the_history_without_further_calls():
    tally = tally_of(raised=11)
    (row,) = rows(tally, now=1055)
    assert (row["is_failing"], row["rate"]) == (True, 0.2)
    (row,) = rows(tally, now=1060)
    assert (row["is_failing"], row["rate"], row["latency_median"]) == (False, 0, None)
    assert row["history"][-7] == {"calls": 11, "errors": 11, "refusals": 0}
    (row,) = rows(tally, now=1300)
    assert not any(period["calls"] for period in row["history"])
    assert (row["last_error"], row["last_error_seconds_ago"]) == ("OSError", 300)


def test_the_totals_outlast_the_ring():
    tally = CallTally("served")
    for now in range(-500, 500):
        tally.record("work", "answered", 0.5, now)
    (totals,) = tally.totals([])
    assert totals.outcomes["answered"] == sum(totals.durations.counts) == 1000
    assert totals.durations.total == 500
    assert [period["calls"] for period in rows(tally, now=499)[0]["history"]] == [10] * 30


def test_latency_leaves_out_refusals_and_reaches_beyond_the_last_bound():
    tally = tally_of(answered=9, refused=100)
    tally.record("work", "answered", 60.0, 1000.0)
    (row,) = rows(tally)
    assert 0.01 < row["latency_median"] <= 0.025
    assert 50 < row["latency_p99"] <= 60


@pytest.mark.long
def test_names_beyond_the_limit_share_a_row():
    tally = CallTally("made")
    for number in range(NAMES_MAX + 3):
        tally.record(f"name {number}", "answered", 0.0, 1000.0)
    tally.record("name 0", "answered", 0.0, 1000.0)
    found = {row["name"]: row for row in rows(tally, streams=["another"])}
    assert len(found) == NAMES_MAX + 1
    assert [found[name]["history"][-1]["calls"] for name in ("name 0", None)] == [2, 3]
    assert found[None]["open_streams"] == 1


def test_members_are_added_up_and_failing_rows_come_first():
    early = tally_of(now=990.0, raised=1)
    found = rows(tally_of(name="greet", answered=1), early, tally_of(raised=1, answered=2))
    assert [(row["name"], row["error_share"]) for row in found] == [("work", 0.5), ("greet", 0)]
    assert found[0]["last_error_seconds_ago"] == 0


def test_only_wellformed_figures_are_decoded():
    (figures,) = tally_of(raised=1).figures([], 1000.0)
    assert decode_figures(encode_figures([figures])) == [figures]
    for change in ({"rate": float("nan")}, {"name": "\ud800"}, {"history": []}, {"side": []}):
        assert decode_figures(encode_figures([figures._replace(**change)])) is None


def test_the_errors_at_a_member_end_with_its_answer_or_its_process():
    tally = tally_of(answered=1000)
    for member in ("b", "c", "d") * 3 + ("e",) * 2:
        tally.record("work", "raised", 0.0, 1000.0, "OSError", member=member)
    assert rows(tally)[0]["failing_members"] == ["b", "c", "d"]
    tally.record("work", "answered", 0.0, 1000.0, member="c")
    tally.forget_member("d")
    assert rows(tally)[0]["failing_members"] == ["b"]
    assert rows(tally, now=1060)[0]["failing_members"] == []


def test_the_failing_members_of_a_name_are_limited():
    tally = CallTally("made")
    for number in range(FAILING_MEMBERS_MAX + 5):
        for _ in range(3):
            tally.record("work", "lost", 0.0, 1000.0, "OSError", member=f"member {number}")
    assert len(rows(tally)[0]["failing_members"]) == FAILING_MEMBERS_MAX


def test_unanswered_calls_of_workers_add_up_unless_any_has_an_answer():
    workers = [CallTally("made") for _ in range(3)]
    for tally in workers:
        tally.record_unanswered("work", "withdrawn", 1000.0)
    assert not rows(*workers[:2])[0]["is_failing"]
    assert rows(*workers)[0]["is_failing"]

    answered = tally_of(now=990.0, answered=1)
    assert not rows(*workers, answered)[0]["is_failing"]
