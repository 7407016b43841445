"""The signal that tells a job's threads to stop reaches them all, and never blocks the member."""

import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from unittest.mock import Mock

import pytest

from tests.interruptions import interrupt_at
from trio_gossip._runtime.jobs.run import RunState


def test_every_waiting_thread_learns_of_the_stop():
    run = RunState(Mock(), None)
    assert not run.public.wait(-1)
    with ThreadPoolExecutor(3) as pool:
        waits = [pool.submit(run.public.wait, 600) for _ in range(3)]
        run.stopping.set()
        run.stopping.set()
        assert all(wait.result(60) for wait in waits)
    assert run.public.is_stopping


@pytest.mark.parametrize("seconds", [0, 0.001])
def test_ctrl_c_in_a_wait_does_not_block_the_thread_that_signals_the_stop(seconds):
    for moment in count():
        run = RunState(Mock(), None)
        if not interrupt_at(moment, partial(run.public.wait, seconds)):
            break
        member = threading.Thread(target=run.stopping.set, daemon=True)
        member.start()
        member.join(60)
        assert not member.is_alive()
    assert moment > 3
