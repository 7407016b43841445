"""One owner for each key. Copy this file into your program.

Keys are hashed to shards, and each shard is a singleton job. The job's runner keeps the live
objects of the shard's keys in memory. This is not a lock: the database must check each write.
"""

import logging
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary
from zlib import crc32

import trio

from trio_gossip import CallTimeoutError, ClusterStoppedError, UnavailableError, current_job

SHARDS = [f"shard-{number}" for number in range(8)]  # must be the same on all members
TAG = "role=owner"
IDLE_MAX = 1000  # live objects that a shard keeps between calls
RETRY_SECONDS = 0.2
HANDOVER_SECONDS = 5  # how long a moving shard waits for its calls

log = logging.getLogger("shards")


class MovedError(Exception):
    """Another member may own the key, and nothing was changed. Declare this in each Call."""


def shard_of(key):
    """Return the name of a key's shard."""
    return SHARDS[crc32(key.encode()) % len(SHARDS)]  # hash() differs between processes


async def ask(cluster, key, call, request, *, timeout):  # noqa: ASYNC109 - as in ask_owner
    """Call the owner of a key, and retry while it moves. The handler must recognize a repeat.

    Raises:
        CallTimeoutError: No owner has responded in time. The call may still have taken effect.
    """
    last_error = None
    deadline = trio.current_time() + timeout
    while (seconds_left := deadline - trio.current_time()) > 0:
        try:
            return await cluster.ask_owner(
                shard_of(key), call, request, tag=TAG, again=True, timeout=seconds_left
            )
        except ClusterStoppedError:
            raise  # no retry can succeed
        except (MovedError, UnavailableError) as error:
            last_error = error
        await trio.sleep(min(RETRY_SECONDS, seconds_left))
    text = f"no owner of {key!r} responded within {timeout} s"
    raise CallTimeoutError(text) from last_error


class _Shard:
    """The memory of one run of a shard's job."""

    def __init__(self):
        self.idle = {}  # live objects by key, the least recently used first
        self.locks = WeakValueDictionary()  # a lock disappears with the last call that uses it


class Shards:
    """The shards of one member. `await load(key)` reads a key's live object from the database."""

    def __init__(self, cluster, load):
        self._load = load
        self._running = {}
        for name in SHARDS:
            cluster.add_singleton(name, self._run, name, tag=TAG)

    @asynccontextmanager
    async def use(self, key):
        """Lend a key's live object to one call at a time, or raise MovedError."""
        name = shard_of(key)
        shard = self._running.get(name)
        if shard is None:
            raise MovedError(key)
        lock = shard.locks.setdefault(key, trio.Lock())
        async with lock:
            if self._running.get(name) is not shard:
                raise MovedError(key)  # the shard moved while this call waited for the lock
            live = shard.idle.pop(key, None)
            if live is None:
                live = await self._load(key)
            yield live
            # An error or a cancellation skips this, so the next call never sees an unsaved change.
            shard.idle[key] = live
            if len(shard.idle) > IDLE_MAX:
                oldest_key = next(iter(shard.idle))
                del shard.idle[oldest_key]

    async def _run(self, name):
        # Another member may serve the shard while this one is paused or cut off, which outdates
        # the live objects. A restart drops them, but only a job that has read its token gets one.
        _token = current_job().token
        shard = _Shard()
        self._running[name] = shard
        log.info("serves %s", name)
        try:
            await trio.sleep_forever()
        finally:
            del self._running[name]
            # The next runner starts when this function ends, so let the calls finish first.
            with trio.move_on_after(HANDOVER_SECONDS, shield=True):
                for lock in list(shard.locks.values()):
                    async with lock:
                        pass
            log.info("gives up %s", name)
