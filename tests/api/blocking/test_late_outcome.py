"""An outcome can arrive between the end of a wait and the waiting thread's next step."""

from concurrent.futures import Future, ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from trio_gossip._api.blocking.thread_result import ThreadResult
from trio_gossip._process.program_end import PROGRAM


class LateFuture(Future):
    """A future that gets its value just after its first wait has timed out."""

    def result(self, timeout=None):
        if self.done():
            return super().result(timeout)
        self.set_result("item")
        raise TimeoutError


def wait_in_pool(future, timeout):
    """Wait in a thread that is no daemon, and therefore waits in slices."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(PROGRAM.wait_for_result, future, timeout).result()


def test_a_wait_without_a_timeout_does_not_fail_at_the_end_of_a_slice():
    assert wait_in_pool(LateFuture(), None) == "item"


def test_a_wait_in_slices_raises_the_timeout_of_the_call_itself():
    future = Future()
    future.set_exception(TimeoutError("the call's own"))
    with pytest.raises(TimeoutError, match="own"):
        wait_in_pool(future, None)


def test_a_wait_in_slices_ends_at_its_timeout():
    with pytest.raises(TimeoutError):
        wait_in_pool(Future(), 0)


def test_an_outcome_counts_if_it_is_set_before_the_reader_runs_again():
    outcome = ThreadResult()

    def time_out(timeout):
        outcome.set_result("item")
        return False

    outcome._pending = SimpleNamespace(acquire=time_out, release=lambda: None)
    assert outcome.result(1) == "item"


def test_a_late_result_does_not_become_an_error_when_its_waiter_gives_up():
    outcome = ThreadResult()
    outcome.discard_error()
    outcome.set_result("item")
    outcome.discard_error()
    assert outcome.result(0) == "item"
