"""When a stream's window widens, and what each end does with a wide one, without I/O."""

from itertools import count

import pytest

from tests.services.rpc.test_items import Link
from trio_gossip._model.failures import Outcome
from trio_gossip.codec.messages import Answer
from trio_gossip.services._rpc.window import STREAM_WINDOW_BYTES as WINDOW
from trio_gossip.services._rpc.window import WINDOW_BYTES_MAX, Distance, Window, WindowBudget


@pytest.mark.parametrize(
    ("samples", "expected"), [([1], None), ([1, 0.001], None), ([0.2, 0.1, 3], 0.1)]
)
def test_a_peer_is_far_only_if_several_pings_were_all_slow(samples, expected):
    distance = Distance()
    for seconds in samples:
        assert distance.needs_sample
        distance.on_ping(count(0, seconds).__next__)
        assert not distance.needs_sample
        distance.on_answer()
    assert distance.far_round_trip == expected


@pytest.mark.parametrize("has_waited", [True, False])
@pytest.mark.parametrize("is_released", [True, False])
def test_only_a_reader_that_waits_and_has_not_finished_widens(has_waited, is_released):
    window = Window(WindowBudget(count().__next__, print))
    window.advance(WINDOW, 1)
    window.missing = WINDOW_BYTES_MAX
    window.has_reader_waited = has_waited
    if is_released:
        window.release()
    assert (window.advance(2 * WINDOW, 1) > WINDOW) == (has_waited and not is_released)


def widened_stream():
    link = Link()
    stream = link.open()
    link.settle()
    stream.put(b"")
    link.settle()
    stream.inlet.window.limit = WINDOW_BYTES_MAX
    report = (4).to_bytes(8) + (2**20).to_bytes(4)
    link.caller.send(Answer(stream.number, Outcome.READ, report))
    link.settle()
    return link, stream


def test_a_wide_window_does_not_pile_up_behind_a_blocked_connection():
    link, stream = widened_stream()
    total = 0
    while stream.call.outlet.put(bytes(1000), stream.link.posted.append):
        link.run_posted()
        total += 1000
    assert total <= 2 * WINDOW
    assert not link.server.has_lone_batch()


def test_a_reader_takes_a_wide_window_in_batches_even_after_the_end():
    link, stream = widened_stream()
    stream.call.outlet.put(bytes(3 * WINDOW), stream.link.posted.append)
    stream.finish(Outcome.ANSWERED)
    link.settle(read=False)
    assert list(iter(stream.inlet.take, None)) == [[], [], [], [bytes(3 * WINDOW)]]


def test_reports_keep_a_server_going_that_ignores_the_wide_window():
    link, stream = widened_stream()
    reports = []
    stream.inlet.receive_data((WINDOW - 8).to_bytes(4) + bytes(WINDOW - 8), reports.append)
    stream.inlet.take()
    link.run_posted()
    assert reports == [WINDOW]
