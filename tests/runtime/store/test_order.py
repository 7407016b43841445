"""The order in which a store saves: after no transaction does it have a success without writes."""

import random

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.store.files import TABLES, read_all
from tests.runtime.store.scripted_keeper import empty, file_with, replace, saved_in, write_to
from trio_gossip._runtime.store import file as file_module
from trio_gossip._runtime.store import table
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.keeper import Keeper
from trio_gossip._runtime.store.table import Backlog
from trio_gossip._runtime.store.writer import SAVE_SECONDS, Writer
from trio_gossip.services._jobs.record_codec import decode_record_untrusted
from trio_gossip.services._state.records import Record
from trio_gossip.services._state.stored import encode_row
from trio_gossip.testing.kit.disk import MemoryFile

STORE = {"store": "gossip.db", "cluster": "shop"}
KEYS = [f"price/{number}" for number in range(20)]


@pytest.fixture(autouse=True)
def _batches_of_one_change(monkeypatch):
    monkeypatch.setattr(table, "BATCH_BYTES_MAX", 1)


# -- the backlog -----------------------------------------------------------------------------------


def keys_of(batch):
    changes = batch.writes + batch.notes + batch.removals + batch.successes
    return [key for (_, key), _ in changes]


def drain(backlog):
    batches = []
    while backlog:
        batches.append(keys_of(backlog.take()))
    return batches


def with_each_kind():
    backlog = Backlog()
    backlog.put("max", "old", b"1")
    backlog.put("max", "new", b"1")
    backlog.remove("max", "removal", b"1")
    backlog.note("max", "note", b"1")
    backlog.put_success("max", "success", b"1")
    return backlog


def writing(location, backlog):
    return Writer(StoreFile(location, "shop", TABLES), backlog)


def test_a_round_saves_writes_notes_removals_and_successes_in_turn():
    assert drain(with_each_kind()) == [["new"], ["old", "note"], ["removal"], ["success"]]


def test_a_small_round_takes_one_transaction(monkeypatch):
    monkeypatch.setattr(table, "BATCH_BYTES_MAX", 10_000)
    assert drain(with_each_kind()) == [["old", "new", "note", "removal", "success"]]


def test_a_stream_of_writes_holds_up_neither_a_success_nor_a_save():
    backlog = with_each_kind()
    added = backlog.added
    for number in range(4):
        batch = backlog.take()
        backlog.put("max", f"{number}a", b"1")
        backlog.put("max", f"{number}b", b"1")
    assert (keys_of(batch), batch.completes) == (["success"], added)


def test_a_removal_replaces_a_queued_success_of_its_job():
    backlog = Backlog()
    backlog.put_success("max", "job", b"1")
    backlog.remove("max", "job", b"1")
    assert backlog.take().successes == []
    assert not backlog


@pytest.mark.history(12, quick=4)
def test_no_failure_lets_a_success_overtake_an_earlier_change(gossip_seed):
    rng, backlog = random.Random(gossip_seed), Backlog()
    changed, saved, needs = {}, {}, {}
    for number in range(1, 300):
        record = number.to_bytes(2)
        if number > 200:
            pass  # the rest is saved
        elif rng.random() < 0.1:
            backlog.put_success("max", f"job {number}", record)
            needs[f"job {number}"] = dict(changed)
        else:
            changed[key := rng.choice("abcdefgh")] = record
            rng.choice([backlog.put, backlog.put, backlog.remove])("max", key, record)
        batch = backlog.take()
        if rng.random() < 0.4:
            backlog.put_back(batch)
            if rng.random() < 0.5:
                backlog.extend_round()
            continue
        saved |= {key: record for (_, key), record in batch.removals + batch.writes}
        for (_, job), _ in batch.successes:
            assert all(saved.get(key, b"") >= each for key, each in needs.pop(job).items())
    assert (needs, saved) == ({}, changed)


def test_a_replacement_drops_notes_and_successes_until_the_refill():
    backlog = with_each_kind()
    backlog.take()
    backlog.await_refill()
    backlog.note("max", "later note", b"1")
    backlog.put_success("max", "later success", b"1")
    assert drain(backlog) == [["old"], ["removal"]]
    backlog.begin_refill()
    backlog.put_success("max", "success", b"1")
    backlog.put_back(backlog.take())
    assert drain(backlog) == [["success"]]


def test_a_success_that_is_put_back_after_a_refill_has_begun_does_not_precede_it():
    backlog = Backlog()
    backlog.put_success("max", "success", b"1")
    under_way = backlog.take()
    backlog.await_refill()
    backlog.begin_refill()
    backlog.put("max", "key", b"1")
    backlog.put_success("max", "success", b"1")
    backlog.put_back(under_way)
    assert drain(backlog) == [["key"], ["success"]]


# -- the writer ------------------------------------------------------------------------------------


@pytest.mark.parametrize("queue", [Backlog.note, Backlog.put_success])
def test_a_file_that_was_just_emptied_takes_no_note_and_no_success(queue):
    writer = writing(location := file_with(key=b"1"), backlog := Backlog())
    writer.step()
    queue(backlog, "max", "last", b"1")
    empty(location)
    writer.step()
    assert saved_in(location) == {}


def test_a_save_ends_although_its_only_change_was_dropped():
    writer = writing(file_with(), backlog := Backlog())
    writer.step()
    backlog.put_success("max", "success", b"1")
    backlog.await_refill()
    writer.step()
    assert writer.saved == backlog.added


def test_a_value_that_does_not_fit_blocks_the_file_only_until_it_is_replaced():
    writer = writing(location := file_with(), backlog := Backlog())
    location.database.execute("PRAGMA max_page_count = 10")
    backlog.put("max", "key", bytes(100_000))
    writer.step()
    assert "full" in str(writer.error)
    backlog.put("max", "key", b"1")
    writer.step()
    writer.step()
    assert saved_in(location) == {"key": b"1"}


def test_a_change_that_has_waited_for_a_long_round_does_not_wait_for_the_timer_too():
    writer = writing(file_with(), backlog := Backlog())
    for key in "ab":
        backlog.put("max", key, b"1")
    writer.step()
    backlog.put("max", "c", b"1")
    assert writer.step() < SAVE_SECONDS
    assert writer.step() == SAVE_SECONDS


# -- members ---------------------------------------------------------------------------------------


def contents(location):
    """Return whether a file has a success, and how many of the job's writes it has."""
    rows = read_all(StoreFile(location, None, {}))
    jobs = [decode_record_untrusted(row) for (name, _), row in rows.items() if name == "jobs"]
    return any(job.is_done for job in jobs), sum("price/" in key for _, key in rows)


WHOLE = (True, 2 * len(KEYS))


@pytest.fixture(name="commits")
def _commits(monkeypatch):
    """Provide the contents after each commit, and fail on a success without writes."""
    commits, write = [], StoreFile.write

    def write_and_look(file, batch):
        if is_written := write(file, batch):
            commits.append(contents(file.location))
        return is_written

    monkeypatch.setattr(StoreFile, "write", write_and_look)
    yield commits
    assert {each for each in commits if each[0]} <= {WHOLE}


async def run_import(member):
    async def import_prices():
        for key in KEYS:
            member.shared.set(key, b"1")
            member.expiring("offers", ttl=3600).set(key, b"1")

    with trio.fail_after(60):
        await member.run_once("import", import_prices)


def file_of(member):
    return driver_of(member).features.store._location


@pytest.mark.long
@pytest.mark.parametrize("quorum", [{}, {"quorum": "a b c"}], ids=["default", "quorum"])
async def test_each_call_returns_with_all_in_its_own_store(gossip_network, commits, quorum):
    async def call(member):
        await run_import(member)
        assert contents(file_of(member)) == WHOLE

    async with (
        gossip_network.clusters(*"abc", **STORE, **quorum) as members,
        trio.open_nursery() as nursery,
    ):
        for member in members:
            nursery.start_soon(call, member)
    assert len(commits) > 6 * len(KEYS)


@pytest.mark.long
@pytest.mark.usefixtures("commits")
async def test_a_member_that_fetches_the_writes_saves_them_first(gossip_network):
    async with gossip_network.cluster("a", **STORE) as a, gossip_network.cluster("b", **STORE) as b:
        await run_import(a)
        await b.join(["a"])
        await trio.sleep(10)
        assert contents(file_of(b)) == WHOLE


@pytest.mark.long
@pytest.mark.usefixtures("commits")
async def test_workers_that_share_a_file_save_the_writes_first(site):
    workers = await site.start("10.9.0.1", 3, store="gossip.db")
    async with trio.open_nursery() as nursery:
        for worker in workers:
            nursery.start_soon(run_import, worker.member)
    (location,) = {file_of(worker.member) for worker in workers}
    assert contents(location) == WHOLE
    empty(location)
    await trio.sleep(5)
    assert contents(location) == WHOLE


@pytest.mark.long
@pytest.mark.usefixtures("commits")
@pytest.mark.parametrize("is_empty", [True, False], ids=["emptied", "another"])
@pytest.mark.parametrize("writes", [1, 20, 40, None])
async def test_a_replaced_file_gets_the_writes_first(gossip_network, nursery, is_empty, writes):
    other = MemoryFile("other.db") if is_empty else file_with()
    async with gossip_network.cluster("a", **STORE) as a:
        nursery.start_soon(run_import, a)
        with trio.fail_after(60):
            while contents(file_of(a)) < ((False, writes) if writes else WHOLE):
                await trio.sleep(0.01)
        replace(file_of(a), other)
        await trio.sleep(5)
        assert contents(file_of(a)) == WHOLE


@pytest.mark.long
@pytest.mark.usefixtures("commits")
async def test_a_locked_file_gets_the_writes_first(gossip_network):
    async with gossip_network.cluster("a", **STORE) as a:
        with gossip_network.lock_store("a"):
            await run_import(a)
        await trio.sleep(5)
        assert contents(file_of(a)) == WHOLE


@pytest.mark.long
@pytest.mark.usefixtures("commits")
async def test_a_call_returns_while_more_is_written_than_the_store_can_save(gossip_network):
    async def write_without_end():
        for number in range(1_000_000):
            a.shared.set(f"noise/{number % 50}", b"%d" % number)
            await trio.sleep(0.01)

    async with gossip_network.cluster("a", **STORE) as a, trio.open_nursery() as nursery:
        nursery.start_soon(write_without_end)
        await run_import(a)
        assert contents(file_of(a)) == WHOLE
        assert driver_of(a).features.store.backlog
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_the_success_of_a_late_file_counts_only_with_its_keys(gossip_network, monkeypatch):
    monkeypatch.setattr(file_module, "PAGE_ROWS_MAX", 1)
    load_page, seen = Keeper._load_page, []

    def load_and_look(keeper, page):
        load_page(keeper, page)
        seen.append(any(job.is_done for job in a.jobs()))

    async with gossip_network.cluster("a", **STORE) as a:
        await run_import(a)
        for number in range(5):  # these pages follow the success
            a.shared.set(f"later/{number}", b"1")
        await a.confirm()
        with gossip_network.lock_store("a"):
            a = await gossip_network.restart("a")
            monkeypatch.setattr(Keeper, "_load_page", load_and_look)
        await trio.sleep(5)
        assert set(seen) == {False}  # the shared keys are merged after the last page
        assert [job.is_done for job in a.jobs()] == [True]
        assert len(a.shared.items("price/")) == len(KEYS)


@pytest.mark.long
async def test_a_file_that_is_replaced_during_the_start_is_followed(gossip_network, monkeypatch):
    monkeypatch.setattr(file_module, "PAGE_ROWS_MAX", 1)
    load_page, others = Keeper._load_page, [file_with()]

    def replace_after_first_page(keeper, page):
        load_page(keeper, page)
        if others:
            replace(location, others.pop())

    async with gossip_network.cluster("a", **STORE) as a:
        await run_import(a)
        location = file_of(a)
        await gossip_network.crash("a")
        monkeypatch.setattr(Keeper, "_load_page", replace_after_first_page)
        a = await gossip_network.restart("a")
        assert not others
        write_to(location, "shared", flag=encode_row(Record("other", 1, 1, "flag", 1, b"set")))
        await trio.sleep(5)
        assert a.shared.get("flag") == b"set"
        assert "horizon" in saved_in(location)
