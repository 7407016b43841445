"""The cache on a simulated network. To search more faults, pass ``--gossip-seeds=30``."""

import random
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import read_through
import trio

from trio_gossip import AnswerError, UnavailableError, open_member

pytestmark = pytest.mark.long

NAMES = ["a", "b", "c"]
KEYS = [f"image-{number}" for number in range(30)]
PNG = b"\x89PNG" + bytes(1000)


class Site:
    """Workers with a cache, and a database in which each key has a revision."""

    def __init__(self, network):
        self.network = network
        self.caches = {}
        self.revisions = Counter()
        self.computed = Counter()
        self.seconds = 0.05  # that a computation takes
        self.quorum = ()
        self.values = {}  # for keys that are no images
        self.parts = {}  # the keys that a key's computation reads first, side by side
        self.busy = 0
        self.busy_max = 0

    async def compute(self, key):
        async with trio.open_nursery() as nursery:
            for part in self.parts.get(key, ()):
                nursery.start_soon(self.read, "a", part)
        revision = self.revisions[key]
        self.computed[key] += 1
        self.network.note(f"computes {key}")
        self.busy += 1
        self.busy_max = max(self.busy_max, self.busy)
        await trio.sleep(self.seconds)
        self.busy -= 1
        if key == "broken":
            raise ValueError("not an image")
        return self.values.get(key, PNG + b"%d" % revision)

    async def worker(self, name):
        async with (
            open_member(join=NAMES, quorum=self.quorum) as cluster,
            read_through.open_cache(cluster, self.compute) as cache,
        ):
            self.caches[name] = cache
            await trio.sleep_forever()

    @asynccontextmanager
    async def running(self, names=NAMES):
        async with self.network.programs(self.worker, *names):
            await self.network.wait_agreed()
            await trio.sleep(1)
            yield

    async def read(self, name, key):
        """Return the revision from which the key's value was computed."""
        return int((await self.caches[name].get(key)).removeprefix(PNG))

    async def read_all(self, name):
        return [await self.read(name, key) for key in KEYS]

    async def change(self, name, key):
        self.revisions[key] += 1
        await self.caches[name].invalidate(key)

    def keys_of(self, name):
        cluster = self.caches[name].cluster
        return [key for key in KEYS if cluster.owners(key)[0].name == name]


@pytest.fixture
def site(gossip_network):
    return Site(gossip_network)


async def test_a_stampede_causes_one_computation(site):
    async with site.running(), trio.open_nursery() as nursery:
        for name in NAMES * 100:
            nursery.start_soon(site.read, name, "cold")
    assert site.computed == {"cold": 1}


async def test_a_computation_goes_on_when_its_caller_gives_up(site):
    site.seconds = 5
    async with site.running():
        with trio.move_on_after(1):
            await site.read("a", "slow")
        await site.read("b", "slow")
    assert site.computed == {"slow": 1}


async def test_misses_wait_for_their_turn_and_hits_do_not(site):
    async with site.running(), trio.open_nursery() as nursery:
        warm, *cold = site.keys_of("a")
        await site.read("b", warm)
        site.seconds = 2
        for key in cold:
            nursery.start_soon(site.read, "b", key)
        await trio.sleep(1)
        assert len(cold) > site.computed.total() - 1 == read_through.COMPUTATIONS_MAX
        with trio.fail_after(0.1):
            await site.read("b", warm)


@pytest.mark.parametrize("names", [["a"], NAMES])
async def test_computations_read_the_cache_and_keep_the_limit(site, names):
    site.parts = {key: [f"{key}/small", "logo"] for key in KEYS}
    site.parts |= {f"{key}/small": [f"{key}/original"] for key in KEYS}
    async with site.running(names), trio.open_nursery() as nursery:
        for key in KEYS:
            nursery.start_soon(site.read, "a", key)
    assert len(site.computed) == site.computed.total() == 3 * len(KEYS) + 1
    assert site.busy_max <= len(names) * read_through.COMPUTATIONS_MAX
    assert {cache.turns.value for cache in site.caches.values()} == {read_through.COMPUTATIONS_MAX}


@pytest.mark.parametrize("part", ["warm", "cold"])
async def test_a_computation_that_limits_the_time_of_its_read_still_waits_for_a_turn(site, part):
    work = site.compute

    async def compute(key):
        if key in KEYS:
            with trio.move_on_after(0.5):
                await site.read("a", part)
        return await work(key)

    site.compute = compute
    async with site.running(["a"]), trio.open_nursery() as nursery:
        await site.read("a", "warm")
        site.seconds = 1
        for key in KEYS:
            nursery.start_soon(site.read, "a", key)
    assert site.busy_max == site.caches["a"].turns.value == read_through.COMPUTATIONS_MAX


async def test_a_stampede_leaves_room_for_the_reads_of_its_computation(site, monkeypatch):
    monkeypatch.setattr(read_through, "READS_MAX", 5)
    site.parts = {"page": ["logo"]}
    async with site.running(["a"]), trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(site.read, "a", "page")
    assert site.computed == {"page": 1, "logo": 1}


async def test_the_wait_for_a_turn_after_a_read_does_not_use_up_a_computations_time(site):
    site.parts = {key: ["logo"] for key in KEYS[:8]}

    async def read_twice(key):
        with suppress(UnavailableError):  # the callers of the last four give up
            await site.read("a", key)
        await site.read("a", key)

    async with site.running(["a"]), trio.open_nursery() as nursery:
        await site.read("a", "logo")
        site.seconds = 0.6 * read_through.TIMEOUT
        for key in site.parts:
            nursery.start_soon(read_twice, key)
    assert set(site.computed.values()) == {1}


async def test_a_computation_that_reads_its_own_key_fails_and_keeps_no_turn(site):
    site.parts = {"circle": ["circle"]}
    async with site.running(["a"]):
        with pytest.raises((AnswerError, UnavailableError)):
            await site.read("a", "circle")
        site.parts.clear()
        await site.read("a", "circle")
        assert site.caches["a"].turns.value == read_through.COMPUTATIONS_MAX


async def test_a_failed_computation_is_reported_and_not_cached(site):
    async with site.running():
        for name in NAMES:
            with pytest.raises(AnswerError, match="not an image"):
                await site.read(name, "broken")
    assert site.computed == {"broken": 3}


async def test_callers_that_wait_for_a_failed_computation_share_the_next_one(site):
    site.seconds = 2
    site.values["key"] = None  # a bug in the computation

    async def read_in_vain():
        with pytest.raises(AnswerError):
            await site.read("a", "key")

    async with site.running(), trio.open_nursery() as nursery:
        nursery.start_soon(read_in_vain)
        await trio.sleep(1)
        for name in NAMES * 10:
            nursery.start_soon(site.read, name, "key")
        await trio.sleep(2)
        del site.values["key"]
    assert site.computed == {"key": 2}


async def test_a_huge_value_is_refused_and_spoils_no_handover(site):
    async with site.running():
        await site.read_all("a")
        largest, huge, *_ = site.keys_of("c")
        site.values = {largest: bytes(read_through.VALUE_BYTES_MAX), huge: PNG * 25_000}
        for key in site.values:
            await site.change("a", key)
        assert await site.caches["a"].get(largest) == site.values[largest]
        with pytest.raises(AnswerError):
            await site.read("a", huge)
        await site.network.terminate("c")
        site.values.clear()
        site.computed.clear()
        for key in KEYS:
            await site.caches["a"].get(key)
    assert site.computed == {huge: 1}


async def test_an_invalidation_reaches_everybody_and_spares_other_keys(site):
    async with site.running():
        await site.read_all("a")
        await site.change("b", KEYS[0])
        for name in NAMES:
            assert await site.read_all(name) == [1] + [0] * (len(KEYS) - 1)
    assert site.computed.total() == len(KEYS) + 1


async def test_a_key_of_any_length_can_be_invalidated(site):
    async with site.running():
        for key in ["", "ü" * 128, "ü" * 129, "https://shop.example/?q=" + "x" * 2000]:
            assert await site.read("a", key) == 0
            await site.change("b", key)
            assert await site.read("c", key) == 1
        assert site.caches["a"].versions.get("ü" * 128), "a key that fits is its own name"


async def test_a_slow_computation_does_not_undo_an_invalidation(site):
    async with site.running():
        async with trio.open_nursery() as nursery:
            site.seconds = 5
            nursery.start_soon(site.read, "a", "key")
            await trio.sleep(1)
            site.seconds = 0
            await site.change("b", "key")
            assert await site.read("c", "key") == 1
        assert [await site.read(name, "key") for name in NAMES] == [1, 1, 1]


@pytest.mark.parametrize("delay", [0, 0.002, 0.006])
async def test_a_handover_does_not_undo_an_invalidation(site, delay):
    async with site.running():
        await site.read_all("a")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(site.network.terminate, "c")
            await trio.sleep(delay)
            for key in KEYS:
                nursery.start_soon(site.change, "a", key)
        assert await site.read_all("b") == [1] * len(KEYS)


async def test_an_old_value_does_not_return_when_its_successors_version_expires(site, monkeypatch):
    monkeypatch.setattr(read_through, "TTL", 20)
    async with site.running():
        await site.read_all("a")
        for key in KEYS:
            await site.change("a", key)
        for name in NAMES:  # each handover must keep the age of the old values
            await trio.sleep(13)
            await site.network.terminate(name)
            await site.network.restart(name)
        await trio.sleep(2)
        assert not site.caches["a"].versions.get_text(KEYS[-1], "")
        assert await site.read_all("a") == [1] * len(KEYS)


async def test_memory_is_bounded_and_keeps_the_values_in_use(site, monkeypatch):
    monkeypatch.setattr(read_through, "BYTES_MAX", 5000)
    async with site.running():
        for key in KEYS:
            await site.read("a", key)
            await site.read("a", "popular")
        assert [len(cache.memory.entries) for cache in site.caches.values()] == [3, 3, 3]
    assert site.computed["popular"] == 1


async def test_a_crash_loses_only_that_members_values(site):
    async with site.running():
        await site.read_all("a")
        lost = site.keys_of("c")
        await site.network.crash("c")
        await site.read_all("a")
    assert site.computed == Counter(KEYS + lost)


async def test_a_rolling_restart_recomputes_nothing_under_load(site):
    async with site.running():
        await site.read_all("a")
        for name, reader in zip(NAMES, "bca", strict=True):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(site.network.terminate, name)
                for key in KEYS * 2:
                    nursery.start_soon(site.read, reader, key)
                    await trio.sleep(0.0005)
            await site.network.restart(name)
            await site.read_all(reader)
            await site.network.wait_agreed()
    assert site.computed == Counter(KEYS)


async def test_replacing_all_members_at_once_recomputes_nothing(site):
    async with site.running(), AsyncExitStack() as stack:
        await site.read_all("a")
        await stack.enter_async_context(site.running(["d", "e", "f"]))
        async with trio.open_nursery() as nursery:
            for name in NAMES:
                nursery.start_soon(site.network.terminate, name)
        await site.read_all("d")
    assert site.computed == Counter(KEYS)


async def test_a_computation_that_is_running_at_a_stop_is_not_repeated(site):
    site.seconds = 4
    async with site.running():
        awaited, unawaited, *_ = site.keys_of("c")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(site.read, "a", awaited)
            nursery.start_soon(site.read, "a", unawaited)
            await trio.sleep(0.5)
            nursery.start_soon(site.network.terminate, "c")
            await trio.sleep(2)
            await site.read("b", awaited)
        await site.read("b", unawaited)
    assert site.computed == {awaited: 1, unawaited: 1}


async def test_a_computation_can_read_the_cache_while_its_member_stops(site):
    async def compute(key):
        await trio.sleep(2)
        return PNG + b"7" if key == "logo" else await site.caches["c"].get("logo")

    async def stop_soon():
        await trio.sleep(1)
        await site.network.terminate("c")

    site.compute = compute
    async with site.running(), trio.open_nursery() as nursery:
        nursery.start_soon(stop_soon)
        assert await site.read("a", site.keys_of("c")[0]) == 7


async def test_a_stop_of_all_members_waits_for_no_successor(site):
    async with site.running():
        await site.read_all("a")
        with trio.fail_after(read_through.HANDOVER_SECONDS / 2):
            async with trio.open_nursery() as nursery:
                for name in NAMES:
                    nursery.start_soon(site.network.terminate, name)


async def test_a_cut_link_fails_no_read(site):
    async with site.running():
        await site.read_all("a")
        reachable = site.keys_of("c")
        with site.network.cut("a", "b"), site.network.cut("b", "a"):
            for name in NAMES * 2:
                await site.read_all(name)
    assert max(site.computed.values()) <= 2
    assert all(site.computed[key] == 1 for key in reachable)


async def test_no_read_returns_an_invalidated_value_whatever_fails(site):
    network = site.network
    rng = random.Random(network.seed)
    site.quorum = NAMES
    invalidated = Counter()  # the latest revision of each key whose invalidation has returned
    reads = Counter()

    async def write(name, key):
        revision = site.revisions[key] + 1
        with suppress(UnavailableError):
            await site.change(name, key)
            invalidated[key] = max(invalidated[key], revision)

    async def read(name, key):
        required = invalidated[key]
        with suppress(UnavailableError):
            reads["fresh" if await site.read(name, key) >= required else "stale"] += 1

    async with site.running(), network.random_faults(), trio.open_nursery() as nursery:
        for number in range(200):
            request = read if number % 4 else write
            nursery.start_soon(request, rng.choice(network.serving), rng.choice(KEYS[:4]))
            await trio.sleep(0.25)
    assert reads["stale"] == 0
    assert reads["fresh"] > 75, "most reads have failed"
    assert invalidated, "all invalidations have failed"
