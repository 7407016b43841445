"""What a member makes of the rows in the tables of its store."""

import pytest
import trio

from tests.runtime.state_holds import counter
from tests.runtime.store.files import read_all
from tests.runtime.store.scripted_keeper import write_to
from tests.services.expiring.peers import Peer
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.shared_keys import SharedLoader
from trio_gossip.services._jobs.record import JobRecord
from trio_gossip.services._jobs.record_codec import encode_record
from trio_gossip.services._jobs.wire import JOB_BYTES_MAX
from trio_gossip.services._state.records import Record
from trio_gossip.services._state.stored import encode_row

STORE = "gossip.db"


def row(key, value, stamp=1):
    return encode_row(Record("writer", 1, stamp, key, stamp, value))


def start(network, **settings):
    return network.cluster("a", store=STORE, cluster="shop", **settings)


@pytest.mark.long
async def test_only_values_whose_keys_are_unused_are_offered_for_restoring(gossip_network):
    file = gossip_network._file("a", STORE)
    aside = {"offered": b"old", "written": b"old", "deletion": None}
    write_to(file, "aside", **{key: row(key, value) for key, value in aside.items()})
    write_to(file, "shared", written=row("written", b"new", stamp=2))
    async with start(gossip_network) as a:
        assert [each.key for each in a.shared.items_set_aside()] == ["offered"]
        assert a.shared.restore() == ["offered"]
        assert a.shared.get("written") == b"new"


async def test_a_job_whose_name_no_peer_would_accept_is_not_loaded(gossip_network):
    name = bytes(JOB_BYTES_MAX + 1).hex()
    write_to(gossip_network._file("a", STORE), "jobs", **{name: encode_record(JobRecord(token=1))})
    async with start(gossip_network) as a:
        assert counter(a, "job_malformed") == 1


async def test_a_member_starts_although_the_expiring_keys_of_its_store_do_not_fit(gossip_network):
    writer = Peer(now=gossip_network.date.timestamp() - Peer().wall_ms() / 1000)
    rows = {f"m\0{key}": writer.set(key) for key in range(3)}
    write_to(gossip_network._file("a", STORE), "expiring", **rows)
    async with start(gossip_network, expiring_records_max=1) as a:
        assert a.trouble()[0] == "no room"


@pytest.mark.long
async def test_a_late_file_names_its_keys_that_may_have_been_deleted(gossip_network, caplog):
    file = gossip_network._file("a", STORE)
    write_to(file, "shared", token=row("token", b"valid"))
    write_to(gossip_network._file("b", STORE), "lineage", horizon=(1 << 20).to_bytes(8))
    async with gossip_network.cluster("b", store=STORE, cluster="shop") as b:
        b.shared.set("flag", b"1")
        gossip_network.add_host("a")
        lock = gossip_network.lock_store("a")
        async with start(gossip_network, join="b") as a:
            await trio.sleep(1)
            lock.end()
            await trio.sleep(1)
            assert a.shared.get("token") == b"valid"
            warnings = [
                text for text in caplog.messages if "may have been deleted: 'token'" in text
            ]
            assert any(STORE in text for text in warnings), warnings


@pytest.mark.long
async def test_a_member_that_stops_before_it_has_judged_its_file_saves_no_lineage(
    gossip_network, monkeypatch
):
    file = gossip_network._file("a", STORE)
    write_to(file, "shared", token=row("token", b"valid"))
    async with gossip_network.cluster("b", store=STORE, cluster="shop") as b:
        b.shared.set("flag", b"1")
        gossip_network.add_host("a")
        lock = gossip_network.lock_store("a")
        async with start(gossip_network, join="b") as a:
            await trio.sleep(1)
            # As while too many commands are in progress.
            monkeypatch.setattr(SharedLoader, "_submit", lambda *_: False)
            lock.end()
            await a.leave()
            await trio.sleep(1)
    assert set(read_all(StoreFile(file, "shop", {}))) == {("shared", "token"), ("shared", "flag")}
