"""A replica's use of a store in memory, beside processes that the test plays."""

import pytest
import trio

from tests.clocks import START
from tests.runtime.replicas.deployment import Process
from tests.runtime.replicas.scripted import NAME, PATIENCE, snapshot_of
from trio_gossip import CallTimeoutError, LocalProtocolError
from trio_gossip._runtime.replicas.saver import FIRST_READ_SECONDS
from trio_gossip._runtime.store import snapshot_table
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import Location
from trio_gossip._runtime.store.snapshots import Snapshots
from trio_gossip.services._replicas.saving import PAUSE_SECONDS, Listing
from trio_gossip.services._replicas.wire import Verb, digest_of

EMPTY = snapshot_of()
OLD = snapshot_of(b"old")
OURS = snapshot_of(b"ours")
THEIRS = snapshot_of(b"theirs")


def saver_of(me):
    (saver,) = me.features.store.replicas
    return saver


# -- starting ---------------------------------------------------------------------------


@pytest.mark.parametrize("save", [None, False, True])
@pytest.mark.parametrize("path", [None, "gossip.db"])
async def test_a_store_saves_a_replica_unless_told_not_to_and_a_request_without_one_warns(
    gossip_network, caplog, save, path
):
    process = Process("a")
    async with gossip_network.cluster("a", store=path) as process.cluster:
        await process.replicate(save=save)
        is_saved = process.replica._replicator._saver is not None
    assert is_saved == (save is not False and path is not None)
    assert ("is kept only in memory" in caplog.text) == (save is True and path is None)


async def test_a_start_waits_for_the_saved_state_however_slow_its_merge_is(
    me, autojump_clock, store
):
    async def run(function):
        if getattr(function, "__name__", "") == "merge":
            await trio.sleep(10)
        return function()

    await store.save(OLD)
    me.add_peer("a")
    await me.replicate(run=run)
    assert me.times_of(Verb.PULL) == [10]


async def test_a_locked_file_delays_the_load_from_a_holder_only_briefly(me, autojump_clock, store):
    store.is_locked = True
    me.add_peer("a")
    await me.replicate()
    assert (me.replicator.loaded_from, trio.current_time() - START) == ("a", FIRST_READ_SECONDS)


async def test_a_locked_file_does_not_pass_for_an_empty_one(me, autojump_clock, store):
    store.is_locked = True
    with pytest.raises(CallTimeoutError, match=r"gossip\.db has not been read"):
        await me.replicate(2)
    await trio.sleep(PAUSE_SECONDS)
    assert me.features.store.replicas == []


async def test_a_member_that_is_not_ready_does_not_load_from_its_file_alone(
    me, autojump_clock, store
):
    me.set_unready("joining")
    await store.save(OLD)
    me.process.words = {b"ours"}
    with pytest.raises(CallTimeoutError, match="joining"):
        await me.replicate(1.5 * PAUSE_SECONDS)
    assert await store.saved() == {OLD}


@pytest.mark.parametrize("settings", [{"message_bytes_max": 100_000}])
async def test_a_saved_state_that_is_too_large_to_send_fails_the_start(me, autojump_clock, store):
    await store.save(snapshot_of(b"x" * 100_000))
    with pytest.raises(LocalProtocolError, match="must be smaller"):
        await me.replicate()


async def test_a_start_that_rejects_a_saved_snapshot_says_who_has_saved_it(
    me, autojump_clock, store
):
    await store.save(OLD)
    me.process.failing = {"merge"}
    with pytest.raises(ZeroDivisionError) as caught:
        await me.replicate()
    assert caught.value.__notes__[0].startswith("stranger has saved this snapshot")


async def test_a_rejected_snapshot_keeps_a_lone_member_loading(me, autojump_clock, store):
    store.is_locked = True
    await me.replicate(0.125, is_required=False)
    store.is_locked = False
    await store.save(OLD)
    me.process.failing = {"merge"}
    await trio.sleep(2 * PAUSE_SECONDS)
    assert not me.replicator.is_loaded
    assert saver_of(me).why_unmerged.startswith("merge has not accepted the state")
    assert OLD in await store.saved()


# -- saving -----------------------------------------------------------------------------


async def test_a_snapshot_that_is_rejected_later_stays_and_is_tried_once(me, autojump_clock, store):
    await me.hold()
    await store.save(THEIRS)
    me.process.failing = {"merge"}
    me.process.words = {b"ours"}
    await trio.sleep(2 * PAUSE_SECONDS)
    assert await store.saved() == {OURS, THEIRS}
    assert me.warnings == ["replica 'sets' could not merge a saved snapshot: me cannot merge"]
    assert saver_of(me).why_unmerged is None


async def test_an_idle_replica_makes_one_transaction_in_a_pause(me, autojump_clock, store):
    await me.hold()
    store.transactions = 0
    await trio.sleep(3 * PAUSE_SECONDS)
    assert store.transactions == 3


@pytest.mark.parametrize(("words", "announcements"), [([], 0), ([b"theirs"], 1)])
async def test_a_strangers_snapshot_is_folded_in_and_announced_if_it_adds_something(
    me, autojump_clock, store, words, announcements
):
    me.process.words = {b"ours"}
    await me.hold()
    announced = me.listen()
    await store.save(snapshot_of(*words))
    await trio.sleep(PAUSE_SECONDS)
    assert await store.saved() == {snapshot_of(b"ours", *words)}
    assert len(announced) == announcements


@pytest.mark.parametrize(("saver", "rests"), [("a", True), ("left", False), ("me", False)])
async def test_only_the_save_of_an_active_peer_spares_this_member_one(
    me, autojump_clock, store, saver, rests
):
    _, leaver = await me.hold("a", "left")
    leaver.node.leave()
    await store.save(THEIRS, EMPTY, member=saver)
    await trio.sleep(PAUSE_SECONDS)
    assert me.process.words == (set() if rests else {b"theirs"})


@pytest.mark.parametrize(("saver", "saved"), [("a", {THEIRS}), ("stranger", {OURS, THEIRS})])
async def test_a_save_that_loses_a_race_is_repeated_unless_a_peer_has_won(
    me, autojump_clock, store, saver, saved
):
    def snapshot():
        if me.process.words:
            row = digest_of(THEIRS), saver, THEIRS
            snapshot_table.replace(store.location.database, NAME, [digest_of(EMPTY)], row)
        return OURS if me.process.words else EMPTY

    me.process.snapshot = snapshot
    await me.hold("a")
    me.process.words = {b"ours"}
    await trio.sleep(PAUSE_SECONDS)
    assert await store.saved() == saved


async def test_a_change_takes_one_look_and_one_write(me, autojump_clock, store):
    await me.hold()
    me.process.words = {b"ours"}
    store.transactions = 0
    await trio.sleep(PAUSE_SECONDS)
    assert (store.transactions, await store.saved()) == (2, {OURS})


@pytest.mark.parametrize(
    ("error", "cause"), [(OSError("no space"), "store "), (None, "ZeroDivisionError: me has no")]
)
async def test_a_failure_to_save_is_a_trouble_until_a_save_works(
    me, autojump_clock, store, error, cause
):
    await me.hold()
    store.error = error
    me.process.failing = {"snapshot"}
    await trio.sleep(PAUSE_SECONDS)
    assert saver_of(me).trouble.startswith(f"replica 'sets' is not saved: {cause}")
    assert [text for text in me.warnings if "replica" in text] == [saver_of(me).trouble]
    assert me.failures == {"store_failed": 1 if error is None else 2}  # the disk fails the keys too
    store.error = None
    me.process.failing = set()
    await trio.sleep(PAUSE_SECONDS)
    assert saver_of(me).trouble is None


async def test_an_abandoned_replica_saves_nothing(me, autojump_clock, store):
    await me.hold()
    saver = saver_of(me)
    me.process.words = {b"ours"}
    me.replicator.abandon()
    assert await saver.save_now() is None
    assert await store.saved() == {EMPTY}


# -- the file ---------------------------------------------------------------------------


async def test_a_missing_file_has_no_snapshots_and_is_not_created(tmp_path):
    file = StoreFile(Location(tmp_path / "gossip.db"), "", {})
    assert await Snapshots(file, NAME, "me", PATIENCE, lambda _: None).listing() == Listing()
    assert list(tmp_path.iterdir()) == []


async def test_a_save_happens_only_if_the_file_is_as_expected(store):
    first = await store.save(OLD)
    second = await store.save(THEIRS, expected=first, member="a")
    assert await store.save(OURS, OLD, expected=first) == second
    savers = {digest_of(OLD): "stranger", digest_of(THEIRS): "a"}
    assert second == Listing(first.identity, savers, first.last_id + 1, len(THEIRS))


async def test_a_snapshot_that_the_file_has_is_written_only_to_replace_others(store):
    await store.save(OLD)
    listing = await store.save(OURS)
    assert await store.save(OURS, OURS) == listing
    assert (await store.save(OURS, OLD)).last_id == listing.last_id + 1
    assert await store.saved() == {OURS}


@pytest.mark.parametrize("damage", [b"other bytes", "text"])
async def test_a_damaged_snapshot_is_not_read_and_a_good_copy_replaces_it(store, damage):
    await store.save(OURS)
    store.location.database.execute("UPDATE snapshots SET snapshot = ?", (damage,))
    assert not snapshot_table.are_all_intact(store.location.database)
    with pytest.raises(OSError, match="damaged"):
        await store.saved()
    await store.save(OURS)
    assert await store.saved() == {OURS}


async def test_a_save_waits_until_the_member_has_checked_the_file(autojump_clock, store):
    store.file.is_checked = False
    with trio.move_on_after(0.25) as scope:
        await store.save(OURS)
    assert (scope.cancelled_caught, await store.saved()) == (True, set())


async def test_a_file_in_memory_is_used_without_a_thread(store, monkeypatch):
    monkeypatch.delattr(trio.to_thread, "run_sync")
    assert await store.saved() == set()
