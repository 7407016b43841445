"""A read-through cache that is spread over the members. Copy this file into your program.

A value is cached under its key and that key's version. An invalidation deletes nothing: it gives
the key a new version, so a slow computation or a handover cannot bring the old value back.
"""

import hashlib
import uuid
from collections import OrderedDict
from contextlib import asynccontextmanager, nullcontext, suppress
from contextvars import ContextVar
from weakref import WeakValueDictionary

import trio

from trio_gossip import Call, UnavailableError

TTL = 3600  # seconds from the start of a computation until its value expires
BYTES_MAX = 256 * 2**20  # for each member
VALUE_BYTES_MAX = 3 * 2**20  # a call carries 20 MiB, and JSON can take six bytes for one
COMPUTATIONS_MAX = 4  # at a time, for each member
READS_MAX = 1000  # that wait at a member, and as many again from computations
TIMEOUT = 30  # seconds for a read, which must outlast the 10 that it takes to notice a cut link
HANDOVER_SECONDS = 10
SERVING = "cache=serving"

Slot = tuple[str, str]  # a key and its version
Entry = tuple[bytes, float]  # a value and the seconds until it expires
READ = Call("cache.read", Slot, Entry)
READ_PART = Call("cache.read_part", Slot, Entry)  # or a stampede keeps out the read it waits for
HAS = Call("cache.has", Slot, bool)
KEEP = Call("cache.keep", tuple[Slot, Entry], None)
MISSING = b"", float("-inf"), 0  # the value, deadline and size of a slot that is not in memory
TURN = ContextVar("turn", default=None)  # of the computation that a task belongs to


def version_key(key):
    """Return the name of a key's version. An expiring map takes names of 1 to 256 bytes."""
    data = key.encode()
    return key if 1 <= len(data) <= 256 else hashlib.sha256(data).hexdigest()


class Memory:
    """One member's entries. When it is full, it evicts the least recently used."""

    def __init__(self):
        self.entries = OrderedDict()
        self.size = 0

    def get(self, slot):
        value, deadline, _size = self.entries.get(slot, MISSING)
        if (seconds_left := deadline - trio.current_time()) <= 0:
            return None
        self.entries.move_to_end(slot)
        return value, seconds_left

    def put(self, slot, entry):
        value, seconds_left = entry
        size = len(slot[0]) + len(value) + 500  # Python's objects take about that much
        self.size += size - self.entries.pop(slot, MISSING)[-1]
        self.entries[slot] = value, trio.current_time() + seconds_left, size
        while self.size > BYTES_MAX:
            _slot, (_value, _deadline, size) = self.entries.popitem(last=False)
            self.size -= size


class Turn:
    """A computation's share of the limit. It pauses during a read, which may need a turn too."""

    def __init__(self, turns, may_read):
        self.turns = turns
        self.may_read = may_read  # even if the member stops being ready, as it does in a deploy
        self.is_held = False
        self.pauses = 1  # one before the start and after the end, and one for each open read
        self.timeout = trio.CancelScope()

    def pause(self):
        self.pauses += 1
        if self.is_held:
            self.is_held = False
            self.turns.release()

    async def resume(self):
        self.pauses -= 1
        if self.pauses:
            return
        began = trio.current_time()
        await self.turns.acquire()
        if self.pauses or self.is_held:  # another task of the computation has read meanwhile
            self.turns.release()
        else:
            self.is_held = True
            self.timeout.deadline += trio.current_time() - began  # or a long queue wastes the turn

    @asynccontextmanager
    async def paused(self):
        self.pause()
        try:
            yield
        finally:
            with trio.CancelScope(shield=True):  # a computation may go on after a cancelled read
                await self.resume()


class Cache:
    """One member's part of the cache. Programs call ``get`` and ``invalidate``."""

    def __init__(self, cluster, compute):
        self.cluster = cluster
        self.compute = compute
        self.memory = Memory()
        self.locks = WeakValueDictionary()  # a lock disappears with the last call that uses it
        self.computing = set()
        self.turns = trio.Semaphore(COMPUTATIONS_MAX)
        # When a version expires, the values from before it have long expired.
        self.versions = cluster.expiring("cache versions", ttl=2 * TTL)

    async def get(self, key):
        """Return a key's value. Raise UnavailableError, or AnswerError if ``compute`` fails."""
        turn = TURN.get()
        if not (self.cluster.is_ready or (turn and turn.may_read)):
            raise UnavailableError("this member is not ready, and may have missed an invalidation")
        slot = key, self.versions.get_text(version_key(key), "")
        call = READ_PART if turn else READ
        async with turn.paused() if turn else nullcontext():
            value, _seconds_left = await self.call_owner(key, call, slot, wait=True)
        return value

    async def invalidate(self, key):
        """Outdate a key's value, after its source has changed. If this raises, call it again."""
        self.versions.set_text(version_key(key), uuid.uuid4().hex)
        await self.cluster.confirm()

    async def call_owner(self, key, call, request, *, wait=False):
        """Call a key's owner, or the next one if that is out of reach."""
        owners = self.cluster.owners(key, 2, tag=SERVING)
        return await self.cluster.ask_any(
            SERVING, call, request, prefer=owners, again=True, wait=wait, timeout=TIMEOUT
        )

    async def read(self, slot):
        was_ready = self.cluster.is_ready  # then it has each invalidation from before this call
        async with self.locks.setdefault(slot, trio.Lock()):
            if not (entry := self.memory.get(slot)):
                entry = await self.borrow(slot) or await self.compute_entry(slot, was_ready)
                self.memory.put(slot, entry)
            return entry

    async def borrow(self, slot):
        """Return the entry if any member has it, such as the key's previous owner."""
        deadline = trio.current_time() + HANDOVER_SECONDS
        while not self.memory.get(slot) and trio.current_time() < deadline:
            async with self.cluster.ask_all("cache", HAS, slot, timeout=1) as replies:
                async for name, has_it in replies:
                    if has_it and name != self.cluster.local.name:
                        with suppress(UnavailableError):
                            return await self.cluster.ask(name, READ, slot, timeout=TIMEOUT)
            # A member that stops refuses calls, but is about to hand its entries over.
            reasons = [getattr(error, "reason", "") for error in replies.missing.values()]
            if "leaving" not in reasons or not self.cluster.is_ready:
                break
            await trio.sleep(0.1)
        return self.memory.get(slot)

    async def compute_entry(self, slot, was_ready):
        self.computing.add(slot)
        turn = Turn(self.turns, may_read=was_ready)
        TURN.set(turn)  # each call of a handler has its own task
        try:
            await turn.resume()
            deadline = trio.current_time() + TTL
            # Others may wait for the value, so the work goes on if its caller gives up.
            with trio.fail_after(TIMEOUT, shield=True) as turn.timeout:
                value = await self.compute(slot[0])
            if len(value) > VALUE_BYTES_MAX:
                raise ValueError(f"a value of {len(value)} bytes is too large to cache")
            return value, deadline - trio.current_time()
        finally:
            turn.pause()
            turn.may_read = False  # a task that it has started may live on
            self.computing.remove(slot)

    async def has(self, slot):
        return slot in self.computing or self.memory.get(slot) is not None

    async def keep(self, request):
        self.memory.put(*request)

    async def hand_over(self):
        """Send the entries to their next owners, the most recently used first."""
        self.cluster.update_tags({"cache": "leaving"})
        for slot in [*reversed(self.memory.entries), *self.locks]:
            async with self.locks.setdefault(slot, trio.Lock()):  # waits for a computation
                entry = self.memory.get(slot)
            if entry:
                await self.call_owner(slot[0], KEEP, (slot, entry))


@asynccontextmanager
async def open_cache(cluster, compute):
    """Serve a part of the cache during a block. ``await compute(key)`` returns a key's bytes."""
    cache = Cache(cluster, compute)
    cluster.answers(READ, limit=READS_MAX)(cache.read)
    cluster.answers(READ_PART, limit=READS_MAX)(cache.read)
    cluster.answers(HAS)(cache.has)
    cluster.answers(KEEP)(cache.keep)
    cluster.update_tags({"cache": "serving"})
    try:
        yield cache
    finally:
        with trio.move_on_after(HANDOVER_SECONDS, shield=True), suppress(UnavailableError):
            await cache.hand_over()
