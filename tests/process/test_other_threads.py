"""Members and calls that begin or end in a thread other than the expected one."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from trio_gossip import start_member
from trio_gossip._process.ctrl_c import watch_ctrl_c
from trio_gossip._process.worker_threads import LinkToRun


def in_another_thread(function):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result()


@pytest.mark.sockets
def test_sigterm_is_caught_once_the_main_thread_asks_for_a_member_that_another_has_started():
    def start():
        return start_member("a", "127.0.0.1:0", leave_linger=0)

    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        with in_another_thread(start) as first:
            assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
            with start() as second:
                assert second is first
                assert callable(signal.getsignal(signal.SIGTERM))
    finally:
        signal.signal(signal.SIGTERM, before)


def test_a_member_that_ends_in_another_thread_leaves_sigint_to_the_end_of_the_run():
    async def main():
        in_another_thread(watch_ctrl_c(is_leaving=lambda: False))

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        trio.run(main)
    finally:
        after = signal.signal(signal.SIGINT, before)
    assert after is signal.default_int_handler


def test_a_call_outside_of_any_run_gets_trios_usual_error():
    def call():
        LinkToRun().attach()
        trio.from_thread.run_sync(int)

    with pytest.raises(RuntimeError, match="wasn't created by Trio"):
        in_another_thread(call)
