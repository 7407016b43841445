"""Kill members that write to one store at random moments, and check the file after each kill.

Arguments: the store's path, the number of kills and a seed. It forks, because starting a hundred
interpreters would take minutes. It prints how many kills interrupted a transaction.
"""

import itertools
import os
import random
import signal
import sys
from pathlib import Path

import trio

from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip._runtime.store import writer
from trio_gossip._runtime.store.opening import check_store  # noqa: F401 - loaded before the forks

KEYS = 50


def value_of(number):
    return b"%08d" % number * (1 + number % 500)


async def read(path):
    """Return the number in each key, after checking that its value is whole."""
    async with open_member("reader", "127.0.0.1:0", store=path, leave_linger=0) as cluster:
        assert cluster.trouble() is None or cluster.trouble()[0] == "slow"
        items = cluster.shared.items()
    assert all(item.value == value_of(int(item.value[:8])) for item in items)
    return {item.key: int(item.value[:8]) for item in items}


async def write(path, name, first, pipe):
    """Write without end. Report each write after a new value of every key has been saved."""
    async with open_member(name, "127.0.0.1:0", store=path) as cluster:
        for number in itertools.count(first):
            cluster.shared.set(f"{name}/{number % KEYS}", value_of(number))
            if number == first + KEYS:
                await driver_of(cluster).features.store.flush()
            elif number > first + KEYS:
                os.write(pipe, name.encode())
            await trio.lowlevel.checkpoint()


def main(path, kills, seed):
    writer.SAVE_SECONDS = 0.001
    rng, saved, interrupted = random.Random(seed), {}, 0
    for _ in range(int(kills)):
        readable, writable = os.pipe()
        children, first = [], max(saved.values(), default=0) + 1
        for name in "ab":
            if not (pid := os.fork()):
                try:
                    trio.run(write, path, name, first, writable)
                finally:
                    os._exit(1)
            children.append(pid)
        os.close(writable)
        # Both must write, although a busy machine may start one long after the other.
        left = dict.fromkeys([b"a", b"b"], rng.randrange(1, 150))
        while max(left.values()) > 0:
            left[os.read(readable, 1)] -= 1
        for pid in children:
            os.kill(pid, signal.SIGKILL)
        for pid in children:
            assert os.waitpid(pid, 0)[1] == signal.SIGKILL
        os.close(readable)
        interrupted += Path(f"{path}-journal").exists()
        saved = trio.run(read, path)
        assert len(saved) == 2 * KEYS
        assert min(saved.values()) >= first
    print(interrupted, len(saved))


if __name__ == "__main__":
    main(*sys.argv[1:])
