"""How many threads a handler's calls wake, and that none of its first calls waits for another."""

from unittest.mock import Mock

import outcome
import pytest
import trio

from trio_gossip._api.blocking.thread_allowance import THREADS_UNCHECKED
from trio_gossip._api.blocking.work_queue import WorkQueue


class Threads:
    """The threads that have been woken. The test lets each of them arrive."""

    def __init__(self):
        self.coming = []
        self.started = 0
        self.limit = 1000

    def start(self, work, deliver):
        if self.started == self.limit:
            raise RuntimeError("can't start new thread")
        self.started += 1
        self.coming.append(lambda: deliver(outcome.capture(work)))

    def arrive(self):
        self.coming.pop(0)()


@pytest.fixture
def threads(monkeypatch):
    threads = Threads()
    monkeypatch.setattr(trio.lowlevel, "start_thread_soon", threads.start)
    return threads


def submit(count, run=None):
    queue = WorkQueue(Mock(), Mock())
    calls = [Mock(run=Mock(side_effect=run)) for _ in range(count)]
    for call in calls:
        queue.submit(call)
    return calls


def steps(calls):
    return [[name for name, _, _ in call.method_calls] for call in calls]


@pytest.mark.parametrize(("count", "woken"), [(1, 1), (64, 2)])
def test_a_burst_of_short_calls_wakes_one_thread_and_a_spare(threads, count, woken):
    calls = submit(count)
    while threads.coming:
        threads.arrive()
    assert steps(calls) == [["run", "report"]] * count
    assert threads.started == woken


def test_calls_that_block_get_a_thread_each_and_more_are_woken_at_a_time(threads):
    coming = []

    def block():
        coming.append(len(threads.coming))
        if threads.coming:
            threads.arrive()

    calls = submit(8, block)
    threads.arrive()
    assert coming == [1, 2, 3, 4, 3, 2, 1, 0]
    assert steps(calls) == [["run", "report"]] * 8
    assert threads.started == 8


def test_the_calls_for_which_no_thread_can_start_fail_and_do_not_wait(threads):
    threads.limit = 1
    calls = submit(3)
    threads.arrive()
    assert steps(calls) == [["run", "report"], ["fail", "report"], ["fail", "report"]]


def test_a_thread_in_a_forked_child_leaves_the_other_calls_to_the_parent(threads):
    calls = submit(2)
    calls[0].report.return_value = False
    threads.arrive()
    assert steps(calls) == [["run", "report"], []]


@pytest.mark.parametrize("count", [1, 2])
def test_a_thread_in_a_forked_child_does_not_need_the_lock(threads, count):
    def fork():  # another thread may hold the lock, and does not exist in the child
        queue._lock = None

    queue = WorkQueue(Mock(), Mock())
    calls = [Mock(run=fork, report=Mock(return_value=False)) for _ in range(count)]
    for call in calls:
        queue.submit(call)
    threads.arrive()
    calls[0].report.assert_called_once()


def test_calls_beyond_the_allowance_wait_and_ask_for_one_check(threads):
    def block():
        if threads.coming:
            threads.arrive()
        else:
            started.append(threads.started)

    started = []
    to_member = Mock()
    queue = WorkQueue(to_member, Mock())
    calls = [Mock(run=Mock(side_effect=block)) for _ in range(20)]
    for call in calls:
        queue.submit(call)
    threads.arrive()
    assert set(started) == {THREADS_UNCHECKED}
    assert steps(calls) == [["run", "report"]] * 20
    to_member.assert_called_once()
