"""A response that does not fit the caller's type is counted, however the call was made."""

from contextlib import suppress

import pytest

from tests.api.typed.backends import TAG, collect, get, run, serve
from trio_gossip import AnswerError, BlockingCluster, Call, Cluster, StreamCall
from trio_gossip.services._rpc.figures import call_table
from trio_gossip.services._rpc.tally import CallTally

__all__ = ["run"]

FITS = b"1"
UNFIT = b"not even JSON"
TARGETS = [("", "b", {}), ("_any", TAG, {}), ("_owner", "key", {"tag": TAG})]


async def read_all(member, block):
    if isinstance(member, BlockingCluster):
        with block as replies:
            return list(replies)
    async with block as replies:
        return [reply async for reply in replies]


def call_totals(member):
    is_on_trio = type(member) is Cluster
    return member._call_totals() if is_on_trio else member._read_full_status().calls


@pytest.mark.long
@pytest.mark.parametrize(("response", "unfit"), [(FITS, 0), (UNFIT, 8)])
def test_each_method_counts_an_unfit_response_beside_its_answer(run, response, unfit):
    async def respond(_):
        return response

    async def scene(a, b):
        b.answers("get")((lambda _: response) if isinstance(b, BlockingCluster) else respond)
        for suffix, name in [("", Call("get", int, int)), ("_json", "get")]:
            for variant, target, options in TARGETS:
                with suppress(AnswerError):
                    await get(getattr(a, f"ask{variant}{suffix}")(target, name, 1, **options))
            await read_all(a, getattr(a, f"ask_all{suffix}")(TAG, name, 1))
        (totals,) = call_totals(a)
        assert (totals.unfit, totals.outcomes["answered"], totals.unanswered) == (unfit, 8, 0)
        assert a.statistics().engine.counters.get("ask_unfit", 0) == unfit

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize(("item", "unfit"), [(FITS, 0), (UNFIT, 3)])
def test_a_stream_with_unfit_items_counts_once(run, item, unfit):
    feed = StreamCall("feed", int, int)

    def items(_):
        yield from (FITS, item, item)

    async def scene(a, b):
        serve(b, "feed", items)
        for variant, target, options in TARGETS:
            with suppress(AnswerError):
                await collect(a, f"stream{variant}", target, feed, 1, **options)
        (totals,) = call_totals(a)
        assert totals.unfit == unfit

    run(scene)


def row(tally, now):
    (found,) = call_table([("a", list(tally.figures([], now)))])["calls"]
    return found


@pytest.mark.parametrize(("unfit", "is_failing"), [(5, False), (6, True)])
def test_unfit_responses_are_errors_for_a_minute_and_stay_in_the_total(unfit, is_failing):
    tally = CallTally("made")
    for _ in range(100):
        tally.record("get", "answered", 0.1, 1)
    for _ in range(unfit):
        tally.record_unfit("get", 1)
    assert (row(tally, 2)["is_failing"], row(tally, 2)["error_share"]) == (is_failing, unfit / 100)
    tally.record("get", "answered", 0.1, 70)
    assert not row(tally, 70)["is_failing"]
    assert next(tally.totals([])).unfit == unfit


def test_a_response_that_is_decoded_long_after_its_call_is_shown():
    tally = CallTally("made")
    tally.record("get", "answered", 0.1, 1)
    tally.record_unfit("get", 100)
    shown = row(tally, 101)
    assert (shown["error_share"], shown["last_error_seconds_ago"]) == (1, 1)
