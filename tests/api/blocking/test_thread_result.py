"""A ThreadResult behaves as a Future does for the one thread that waits for it."""

import threading
from concurrent.futures import Future, InvalidStateError

import pytest

from trio_gossip._api.blocking.thread_result import ThreadResult

pytestmark = pytest.mark.parametrize("kind", [Future, ThreadResult])


@pytest.mark.parametrize("timeout", [-1, 0, 0.001])
def test_a_wait_times_out_and_can_be_repeated(kind, timeout):
    outcome = kind()
    with pytest.raises(TimeoutError):
        outcome.result(timeout)
    assert not outcome.done()
    threading.Thread(target=outcome.set_result, args=[b"1"]).start()
    assert outcome.exception(30) is None
    assert outcome.done()
    assert outcome.result(timeout) == b"1"


def test_an_error_can_be_read_again(kind):
    outcome = kind()
    error = TimeoutError("the call's own")
    outcome.set_exception(error)
    for _ in range(2):
        with pytest.raises(TimeoutError, match="own"):
            outcome.result()
    assert outcome.exception() is error


def test_each_callback_runs_once_and_one_that_raises_does_not_reach_the_setter(kind, caplog):
    outcome = kind()
    called = []
    outcome.add_done_callback(lambda _: 1 / 0)
    outcome.add_done_callback(called.append)
    assert called == []
    outcome.set_result(None)
    outcome.add_done_callback(called.append)
    assert called == [outcome, outcome]
    assert "ZeroDivisionError" in caplog.text


def test_an_outcome_is_set_only_once(kind):
    outcome = kind()
    outcome.set_result(1)
    with pytest.raises(InvalidStateError):
        outcome.set_result(2)
    with pytest.raises(InvalidStateError):
        outcome.set_exception(ValueError())
    assert outcome.result() == 1
