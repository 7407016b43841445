"""With a quorum, ``cluster.confirm`` returns only when the stores of most hosts have the writes."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.confirm.test_confirm import HOSTS, Kind, count_calls
from trio_gossip import open_member
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.syncs import Syncs

pytestmark = pytest.mark.long


@pytest.fixture(params=["shared", "expiring"])
def kind(request):
    return Kind(request.param)


async def serve(name):
    async with open_member(name, join=HOSTS, quorum=HOSTS, store="keys.db"):
        await trio.sleep_forever()


async def test_a_majority_that_crashes_at_once_returns_with_the_write(gossip_network, kind):
    async with gossip_network.programs(serve, *HOSTS) as (a, _, _):
        await kind.write(a, "first")
        await kind.write(a, "k")
        with gossip_network.isolate("a"):
            for name in "bc":
                await gossip_network.crash(name)
            async with trio.open_nursery() as nursery:
                for name in "bc":
                    nursery.start_soon(gossip_network.restart, name)
            for name in "bc":
                member = gossip_network.cluster_of(name)
                await member.wait_ready()
                assert kind.get(member, "k") == b"v"


async def test_one_locked_store_delays_nothing_and_a_second_one_is_waited_out(gossip_network, kind):
    async with gossip_network.programs(serve, *HOSTS) as (a, _, _):
        await kind.write(a, "first")
        with gossip_network.lock_store("b"):
            await kind.write(a, "with a majority", timeout=0.1)
            gossip_network.lock_store("c").end_after(25)  # longer than a request may take
            missing = await kind.fail_to_write(a, "k", timeout=1)
            assert missing == dict.fromkeys("bc", "has not saved them")
            await a.confirm(timeout=30)


async def test_a_store_that_cannot_be_written_is_named_until_it_works(gossip_network, monkeypatch):
    kind = Kind("shared")
    async with gossip_network.programs(serve, *HOSTS) as (a, _, _):
        await kind.write(a, "first")
        write = StoreFile.write

        def write_to_full_disk(file, batch):
            if file is not driver_of(a).features.store._file:
                raise OSError("disk full")
            return write(file, batch)

        with monkeypatch.context() as patch:
            patch.setattr(StoreFile, "write", write_to_full_disk)
            missing = await kind.fail_to_write(a, "k")
        assert missing == dict.fromkeys("bc", "has not saved them: its store cannot be written")
        await a.confirm()


async def test_a_process_does_not_vouch_for_what_its_predecessor_had(gossip_network):
    async with gossip_network.programs(serve, *HOSTS) as (a, _, _):
        ended = trio.Event()
        syncs = Syncs(driver_of(a), ended.set)
        copy = syncs.copy_of(a.member("b"))
        await gossip_network.crash("b")
        await gossip_network.restart("b")
        await gossip_network.wait_agreed()
        copy.wanted = copy.wanted._replace(state=1)
        syncs.ask(copy)
        await ended.wait()
        assert copy.is_due
        assert copy.failure == "it has closed the connection"


async def test_a_stream_is_kept_for_the_next_call_but_not_for_long(gossip_network, monkeypatch):
    kind = Kind("expiring")
    dials = count_calls(monkeypatch, Syncs, "_use_stream")
    async with gossip_network.programs(serve, *HOSTS) as (a, _, _):
        for _ in range(5):
            await kind.write(a, "k")
            await trio.sleep(1)
        await trio.sleep(a.config.stream_timeout)
        assert len(dials) == 2
        assert not driver_of(a).features.confirmer._syncs._tasks


async def test_without_a_quorum_no_peer_is_asked_to_sync(gossip_network, kind):
    async with gossip_network.clusters("a", "b", store="keys.db") as (a, _):
        with gossip_network.lock_store("b"):
            await kind.write(a, "k", timeout=0.1)


# -- hosts without a store ----------------------------------------------------------------

NO_STORE = "has no store, and too few listed hosts with one are up"


def with_stores_on(*names):
    async def program(name):
        store = "keys.db" if name in names else None
        async with open_member(name, join=HOSTS, quorum=HOSTS, store=store):
            await trio.sleep_forever()

    return program


@pytest.mark.parametrize(
    ("kind", "writer"),
    [("shared", "a"), ("expiring", "c"), ("shared", "unlisted")],
    indirect=["kind"],
)
async def test_a_host_without_a_store_does_not_stand_in_for_one_with_a_store(
    gossip_network, kind, writer
):
    async with gossip_network.programs(with_stores_on("a", "b"), *HOSTS, "unlisted"):
        member = gossip_network.cluster_of(writer)
        await kind.write(member, "first")
        await gossip_network.terminate("b")
        assert await kind.fail_to_write(member, "k") == {"c": NO_STORE}

        async with trio.open_nursery() as nursery:
            nursery.start_soon(gossip_network.restart, "b")
            await member.confirm()


@pytest.mark.parametrize(
    ("kind", "stored"), [("expiring", ""), ("shared", "ab"), ("expiring", "abc")], indirect=["kind"]
)
async def test_the_loss_of_a_host_stops_no_call_if_the_others_are_alike(
    gossip_network, kind, stored
):
    async with gossip_network.programs(with_stores_on(*stored), *HOSTS) as (a, b, _):
        await gossip_network.terminate("c")
        await kind.write(a, "k")
        assert kind.get(b, "k") == b"v"


async def test_a_peer_without_a_store_is_asked_only_once(gossip_network, kind, monkeypatch):
    dials = count_calls(monkeypatch, Syncs, "_use_stream")
    async with gossip_network.programs(with_stores_on(), *HOSTS) as (a, _, _):
        await kind.write(a, "first")
        await trio.sleep(a.config.stream_timeout)  # a further request would need a new stream
        await kind.write(a, "second")
        assert len(dials) == 2


async def test_the_only_store_of_a_quorum_is_awaited(gossip_network):
    kind = Kind("expiring")
    async with gossip_network.programs(with_stores_on("c"), *HOSTS) as (a, _, _):
        await trio.sleep(10)
        with gossip_network.lock_store("c"):  # so it has never said that it has a store
            assert await kind.fail_to_write(a, "k", timeout=1) == {"c": "has not saved them"}
        await a.confirm()


async def test_a_script_without_a_store_does_not_discount_its_host(gossip_network):
    kind = Kind("shared")
    async with (
        gossip_network.programs(with_stores_on("a", "b"), *HOSTS) as (a, _, _),
        gossip_network.programs(with_stores_on(), "script", host="b") as (script,),
    ):
        await gossip_network.terminate("c")
        await kind.write(script, "first")
        await kind.write(a, "k")
        assert kind.get(script, "k") == b"v"


async def test_a_once_only_job_does_not_wait_for_a_host_with_a_store(gossip_network, kind):
    async with gossip_network.programs(with_stores_on("a", "b"), *HOSTS) as (a, _, c):
        await kind.write(a, "first")

        async def migrate():
            await gossip_network.terminate("b")
            kind.of(a).set("k", b"v")
            limit.relative_deadline = 1

        with trio.fail_after(60) as limit:
            await a.run_once("migration", migrate)
        await c.run_once("migration", migrate)
        assert kind.get(c, "k") == b"v"
