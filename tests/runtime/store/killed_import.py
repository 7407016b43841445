"""Kill a member at each commit of a once-only job in turn, and at last after ``run_once``.

The argument is the prefix of the stores' paths. For each kill, it prints whether the next start has
repeated the job, or has found its writes whole or in part.
"""

import itertools
import os
import signal
import sys
import threading

import trio

from trio_gossip import open_member
from trio_gossip._runtime.store import table
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.job_records import JobRecords
from trio_gossip._runtime.store.opening import check_store  # noqa: F401 - loaded before the forks
from trio_gossip._runtime.store.writer import Writer

KEYS = [f"price/{number}" for number in range(10)]


def opened(path):
    return open_member("a", "127.0.0.1:0", store=path, leave_linger=0)


def die():
    os.kill(os.getpid(), signal.SIGKILL)


async def import_prices(cluster, runs):
    runs.append(None)
    for key in KEYS:
        cluster.shared.set(key, bytes(1000))
        cluster.expiring("offers", ttl=3600).set(key, bytes(1000))


async def run_until_killed(path, commits, pipe):
    table.BATCH_BYTES_MAX = 4000  # three keys
    runs, counter, is_done = [], itertools.count(1), threading.Event()
    write_step, keep, write = Writer._write, JobRecords.keep, StoreFile.write

    def write_once_done(writer):  # as on a slow disk, the success finds all writes unsaved
        if not runs or is_done.is_set():
            write_step(writer)

    def keep_and_tell(records, name, record):
        keep(records, name, record)
        if record.is_done:
            is_done.set()

    def write_or_die(file, batch):
        is_written = write(file, batch)
        if runs and next(counter) == commits:
            die()
        return is_written

    Writer._write, JobRecords.keep, StoreFile.write = write_once_done, keep_and_tell, write_or_die
    async with opened(path) as cluster:
        await cluster.run_once("import", import_prices, cluster, runs)
        os.write(pipe, b"returned")
        die()


async def restart(path):
    runs = []
    async with opened(path) as cluster:
        await cluster.run_once("import", import_prices, cluster, runs)
        maps = cluster.shared, cluster.expiring("offers", ttl=3600)
        if not all(each.get(key) for each in maps for key in KEYS):
            return "in part"
    return "repeated" if runs else "whole"


def main(prefix):
    for commits in range(1, 100):
        path = f"{prefix}.{commits}"
        readable, writable = os.pipe()
        if not (pid := os.fork()):
            try:
                trio.run(run_until_killed, path, commits, writable)
            finally:
                os._exit(1)
        os.close(writable)
        assert os.waitpid(pid, 0)[1] == signal.SIGKILL
        has_returned = os.read(readable, 100)
        os.close(readable)
        print(trio.run(restart, path), flush=True)
        if has_returned:
            return
    sys.exit("run_once has never returned")


if __name__ == "__main__":
    main(*sys.argv[1:])
