"""The mailbox wakes a loop once for each batch, and loses nothing."""

import asyncio
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from trio_gossip._api.blocking.mailbox import Mailbox


def test_one_wake_up_serves_a_batch_and_the_next_post_wakes_again():
    wake_ups, got = [], []
    mailbox = Mailbox(wake_ups.append)
    for number in range(3):
        mailbox.post(partial(got.append, number))
    assert len(wake_ups) == 1
    wake_ups.pop()()
    assert got == [0, 1, 2]
    mailbox.post(list)
    assert len(wake_ups) == 1


def test_an_interrupted_batch_is_resumed():
    def interrupt():
        raise KeyboardInterrupt

    wake_ups, got = [], []
    mailbox = Mailbox(wake_ups.append)
    mailbox.post(interrupt)
    mailbox.post(partial(got.append, 1))
    with pytest.raises(KeyboardInterrupt):
        wake_ups.pop()()
    wake_ups.pop()()
    assert got == [1]


@pytest.mark.parametrize("listens", [False, True])
def test_posts_of_many_threads_arrive_in_order(listens):
    got = []

    async def main():
        mailbox, done = Mailbox(trio.lowlevel.current_trio_token().run_sync_soon), trio.Event()

        def post(first):
            for number in range(first, 2000, 4):
                mailbox.post(partial(got.append, number))

        def post_all():
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(post, range(4)))
            mailbox.post(done.set)

        if listens:
            trio.lowlevel.spawn_system_task(mailbox.listen_in_trio)
        with trio.fail_after(30):
            await trio.to_thread.run_sync(post_all)
            await done.wait()

    trio.run(main)
    for first in range(4):
        assert [each for each in got if each % 4 == first] == list(range(first, 2000, 4))


def test_the_end_of_listening_closes_the_pipe_and_loses_no_post():
    async def main():
        loop = asyncio.get_running_loop()
        mailbox, done = Mailbox(loop.call_soon_threadsafe), asyncio.Event()
        before = os.listdir("/dev/fd")
        with mailbox.listening_in(loop):
            mailbox.post(done.set)
        assert os.listdir("/dev/fd") == before
        await asyncio.wait_for(done.wait(), 30)

    asyncio.run(main())


def test_only_a_post_during_the_readers_callback_avoids_the_pipe():
    wake_ups, loop = [], Mock()
    mailbox = Mailbox(wake_ups.append)
    with mailbox.listening_in(loop):
        pipe, reader, *arguments = loop.add_reader.call_args.args
        mailbox.post(partial(mailbox.post, inner := Mock()))
        reader(*arguments)
        with pytest.raises(BlockingIOError):
            os.read(pipe, 1)
        wake_ups.pop()()
        inner.assert_called_once()
        mailbox.post(list)
        assert os.read(pipe, 1)
        assert not wake_ups


@pytest.mark.long
@pytest.mark.sockets
def test_a_task_that_the_mailbox_has_resumed_may_run_the_loop_itself():
    pytest.importorskip("nest_asyncio2")
    command = [sys.executable, Path(__file__).with_name("nested_loop.py")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.splitlines() == 3 * ["message"] + 3 * ["response"], done.stderr
    assert done.returncode == 0, done.stderr
