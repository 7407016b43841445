"""No wait outlasts the stop of a member that has a thread of its own."""

import asyncio
import threading
from contextlib import suppress

import pytest

from tests.api.blocking.stand_ins import PATIENCE
from tests.api.waits import WAITS, wait_in_task, wait_in_thread
from trio_gossip import GossipError, open_member, start_member
from trio_gossip_transports import Key, Keyring

pytestmark = [
    pytest.mark.sockets,
    pytest.mark.long,
    pytest.mark.parametrize("owner", ["job", "handler"]),
]

HERE = "127.0.0.1:0"
KEY = Key.generate()
QUICK = {"profile": "local", "drain_timeout": 0.2, "leave_linger": 0.0}


@pytest.fixture
def peer():
    released = threading.Event()

    def forever(_):
        released.wait()

    def endless(_):
        yield b"item"
        released.wait()

    with start_member("b", HERE, tags={"role": "b"}, keyring=Keyring([KEY]), **QUICK) as peer:
        peer.answers("forever")(forever)
        peer.answers("endless")(endless)
        yield peer
        released.set()


def start_thread(function, *args):
    """Start a daemon thread, so that a hang only fails its test."""

    def run():
        with suppress(GossipError):
            function(*args)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def start_work(member, peer, owner, work):
    if owner == "job":
        member.add_singleton("work", work)
    else:
        member.answers("work")(work)
        start_thread(peer.ask, "a", "work")


def test_every_wait_of_an_asyncio_cleanup_ends(peer, owner):
    hanging = []
    began = asyncio.Event()

    async def wait(name, member):
        with suppress(GossipError):
            await wait_in_task(name, member)

    async def wait_for_all(member):
        # The first round ends at the stop, so the second begins after it.
        for _ in range(2):
            tasks = [asyncio.create_task(wait(name, member), name=name) for name in WAITS]
            began.set()
            done, pending = await asyncio.wait(tasks, timeout=PATIENCE)
            await asyncio.gather(*done)
            hanging.append([task.get_name() for task in pending])

    async def main():
        seeds = [peer.local.address]
        async with open_member("a", HERE, join=seeds, keyring=Keyring([KEY]), **QUICK) as member:

            async def work(*_):
                waiting = asyncio.create_task(wait_for_all(member))
                while not waiting.done():
                    with suppress(asyncio.CancelledError):
                        await asyncio.shield(waiting)

            start_work(member, peer, owner, work)
            await began.wait()

    asyncio.run(main())
    assert hanging == [[], []]


def test_every_wait_of_a_threads_cleanup_ends(peer, owner):
    ended = []
    began = threading.Event()
    cleaned = threading.Event()

    def wait(name):
        # A thread that offers a job is ended quietly by SystemExit.
        with suppress(GossipError, SystemExit):
            wait_in_thread(name, member)
        ended.append(name)

    def work(*_):
        # The first round ends at the stop, so the second begins after it.
        for _ in range(2):
            threads = [start_thread(wait, name) for name in WAITS]
            began.set()
            for thread in threads:
                thread.join()
        cleaned.set()

    member = start_member("a", HERE, join=[peer.local.address], keyring=Keyring([KEY]), **QUICK)
    start_work(member, peer, owner, work)
    assert began.wait(PATIENCE)
    closing = start_thread(member.close)
    cleaned.wait(PATIENCE)
    assert sorted(ended) == sorted([*WAITS, *WAITS])
    closing.join(PATIENCE)
    assert not closing.is_alive()
