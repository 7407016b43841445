"""A ThreadResult behaves as a Future does for the one thread that waits for it."""

import threading
from concurrent.futures import Future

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
