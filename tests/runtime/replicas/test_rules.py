"""Each rule of a replica, shown against peers whose responses the test dictates."""

import hashlib
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from tests.slow_lines import slow_lines
from trio_gossip import AnswerError, CallTimeoutError, LocalProtocolError

NAME = "trio-gossip replica words"
NEWS = "trio-gossip replica-news words"
LOST = "no other member has taken its state"


class Words:
    """A member with a real replica of a set of words."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.name = cluster.local.name
        self.words = set()
        self.replica = None

    def snapshot(self):
        return b" ".join(sorted(self.words))

    def merge(self, data):
        if b"bad" in data:
            raise ValueError("a bad word")
        self.words.update(data.split())

    async def start(self, **options):
        options = {"snapshot": self.snapshot, "merge": self.merge} | options
        self.replica = await self.cluster.replicate("words", **options)

    def count(self, counter):
        return self.cluster.statistics().engine.counters.get(counter, 0)


class Scripted:
    """A peer that records its requests. By default it holds a state that equals every other."""

    def __init__(self, cluster, real):
        self.cluster = cluster
        self.name = cluster.local.name
        self.ask = partial(cluster.ask, real.name, NAME)
        self.status = b"h"
        self.responses = {}
        self.delays = {}
        self.requests = []
        self._news = cluster.subscribe(NEWS)
        self._real = real
        cluster.answers(NAME)(self._respond)

    async def _respond(self, question):
        verb = question.payload[:1]
        self.requests.append(question.payload)
        await trio.sleep(self.delays.get(verb, 0))
        return self.responses.get(verb, self.status)

    @property
    def verbs(self):
        return b"".join(request[:1] for request in self.requests).replace(b"?", b"")

    async def hears_announcement(self):
        with trio.move_on_after(2):
            async for message in self._news:
                if message.sender == self._real.name:
                    return True
        return False


@pytest.fixture
def stage(gossip_network):
    """Open a real member with the given rank, and two scripted ones in order of their ranks."""

    @asynccontextmanager
    async def open_stage(*, settled=False, rank=2):
        async with gossip_network.clusters("a", "b", "c", push_pull_interval=3600) as clusters:
            by_name = {cluster.local.name: cluster for cluster in clusters}
            ranked = [by_name[member.name] for member in clusters[0].owners(NAME, 3)]
            real = Words(ranked.pop(rank))
            first, second = (Scripted(cluster, real) for cluster in ranked)
            if settled:
                await real.start()
                await trio.sleep(1.5)
                first.requests.clear()
            yield real, first, second

    return open_stage


# -- loading ----------------------------------------------------------------------------


@pytest.mark.long
async def test_loading_pushes_only_the_earlier_state_and_survives_its_rejection(stage, caplog):
    async with stage() as (real, first, second):
        first.responses = {b"<": b"dold", b"r": b"!KeyError: format"}
        real.words.add(b"own")
        await real.start()
        assert (real.words, real.replica.loaded_from) == ({b"old", b"own"}, first.name)
        await trio.sleep(0.5)
        assert (first.requests[-1], second.requests) == (b"rown", [])
        assert real.count("replica_exchange_failed") == 1
        assert "KeyError: format" in caplog.text


@pytest.mark.long
async def test_an_unknown_status_is_not_an_empty_state(stage):
    async with stage() as (real, first, second):
        second.status = b"l"
        for status in (b"Z", b"", b"u", b"d"):
            first.status = status
            with pytest.raises(CallTimeoutError, match=f"no response from {first.name}"):
                await real.start(timeout=1)
            assert await first.ask(b"hold") == b"-", status
            assert not real.words, status
        first.status = b"-"
        await real.start()
        assert real.replica.is_loaded
        assert real.replica.loaded_from is None


@pytest.mark.long
async def test_a_member_without_a_quorum_does_not_start_empty(gossip_network):
    async with gossip_network.cluster("a", quorum=["a", "b", "c"]) as cluster:
        with pytest.raises(CallTimeoutError, match="quorum"):
            await Words(cluster).start(timeout=2)


@pytest.mark.long
async def test_a_holder_that_is_lost_before_the_pull_leaves_a_doubt(stage):
    async with stage() as (real, first, second):
        first.responses[b"<"] = second.status = b"l"
        with pytest.raises(CallTimeoutError):
            await real.start(timeout=1)


@pytest.mark.long
async def test_the_call_raises_only_if_no_holder_can_make_a_snapshot(stage):
    async with stage() as (real, first, second):
        first.responses[b"<"] = second.responses[b"<"] = b"!OSError: full"
        with pytest.raises(AnswerError, match="OSError: full"):
            await real.start()
        second.responses.clear()
        await real.start()
        assert real.replica.loaded_from == second.name


@pytest.mark.long
@pytest.mark.parametrize("stalls", [False, True])
@pytest.mark.usefixtures("long_segments")
async def test_loading_gives_up_a_stalled_holder_but_not_a_slow_one(stage, monkeypatch, stalls):
    slow_lines(monkeypatch, mbit=0.1)
    async with stage() as (real, first, second):
        first.responses[b"<"] = b"d" + bytes(200_000)
        first.delays[b"<"] = 100 if stalls else 0
        await real.start()
        assert real.replica.loaded_from == (second.name if stalls else first.name)


async def test_mistakes_raise_on_a_lone_member(gossip_network):
    async with gossip_network.cluster("a") as cluster:
        real = Words(cluster)
        with pytest.raises(TypeError, match="must return bytes"):
            await real.start(snapshot=str)
        with pytest.raises(TypeError, match="merge must be a plain function"):
            await real.start(merge=trio.sleep)
        await real.start()
        with pytest.raises(LocalProtocolError, match="already has a replica 'words'"):
            await real.start()


@pytest.mark.long
async def test_a_merge_that_returns_a_coroutine_does_not_count_as_loading(stage):
    async with stage() as (real, first, _):
        first.responses[b"<"] = b"dold"
        with pytest.raises(TypeError, match="returned a coroutine"):
            await real.start(merge=lambda _: real.start())


@pytest.mark.long
async def test_deltas_wait_for_the_snapshot_and_one_repair_follows(stage):
    async with stage() as (real, first, second), trio.open_nursery() as nursery:
        first.delays[b"<"] = 1
        nursery.start_soon(real.start)
        await trio.sleep(0.5)
        second.cluster.publish(NAME, b"delta")
        await trio.sleep(0.2)
        assert not real.words
        await trio.sleep(5)
        assert (real.words, first.verbs) == ({b"delta"}, b"<<")


@pytest.mark.long
async def test_a_member_that_has_not_loaded_merges_and_hands_over_but_is_no_holder(stage):
    async with stage() as (real, first, second):
        first.status = b"Z"
        second.status = b"l"
        second.responses[b"="] = b"d"
        await real.start(timeout=0.5, required=False)
        second.cluster.publish(NAME, b"delta")
        assert [await second.ask(request) for request in (b"?", b"<", b"rpart")] == [b"l"] * 3
        await trio.sleep(0.5)
        await real.cluster.leave()
        assert (second.verbs, second.requests[-1]) == (b"=r", b"rdelta part")


@pytest.mark.long
async def test_loading_goes_on_after_an_error_once_the_call_has_returned(stage):
    async with stage() as (real, first, _):
        first.responses[b"<"] = b"dbad"
        first.delays[b"<"] = 0.5
        await real.start(timeout=0.1, required=False)
        await trio.sleep(1)
        assert real.count("replica_exchange_failed") == 1
        first.responses[b"<"] = b"dgood"
        await trio.sleep(3)
        assert real.replica.loaded_from == first.name


@pytest.mark.long
@pytest.mark.parametrize("payload", [b"hold", b"o" + hashlib.sha256(b"").digest()], ids=["h", "o"])
async def test_a_hand_over_ends_the_loading(stage, payload):
    async with stage() as (real, first, second):
        first.delays[b"<"] = 100
        await real.start(timeout=0.5, required=False)
        assert await second.ask(payload) == b"h"
        assert real.replica.loaded_from == second.name
        await trio.sleep(1.5)
        assert first.verbs == b"<<"  # the first repair has not waited for the stale pull


@pytest.mark.long
async def test_a_hand_over_that_merge_rejects_is_raised_from_the_call(stage):
    async with stage() as (real, first, second), trio.open_nursery() as nursery:
        first.status = second.status = b"Z"
        nursery.start_soon(first.ask, b"hbad")
        with pytest.raises(ValueError, match="a bad word"):
            await real.start(timeout=1)


@pytest.mark.long
async def test_an_heir_whose_call_raises_tells_of_the_loss(stage, caplog):
    async with stage() as (real, first, second), trio.open_nursery() as nursery:
        first.status = second.status = b"Z"
        nursery.start_soon(first.ask, b"rpart")
        with pytest.raises(CallTimeoutError):
            await real.start(timeout=1)
        assert f"the writes of {first.name} may be lost" in caplog.text


@pytest.mark.long
async def test_a_call_that_is_cancelled_as_it_loads_frees_the_name(stage):
    async with stage() as (real, first, _):
        first.responses[b"<"] = b"dold"
        with trio.CancelScope() as scope:
            await real.start(merge=lambda _: scope.cancel())
        await real.start()


@pytest.mark.long
async def test_a_panic_in_merge_stops_no_member(stage):
    class Panic(BaseException):
        pass

    def merge(_):
        raise Panic

    async with stage() as (real, first, _):
        await real.start(merge=merge)
        assert b"Panic" in await first.ask(b">new")


@pytest.mark.long
async def test_a_stop_ends_a_call_without_a_timeout(stage):
    async def start(real):
        with trio.fail_after(20), pytest.raises(LocalProtocolError, match="stopped"):
            await real.start(timeout=None)

    async with trio.open_nursery() as nursery, stage() as (real, first, second):
        first.status = second.status = b"Z"
        await real.cluster.leave()
        nursery.start_soon(start, real)
        await trio.sleep(1)


# -- serving ----------------------------------------------------------------------------


@pytest.mark.long
async def test_a_holder_sends_its_snapshot_only_for_a_pull_whose_digest_differs(stage):
    async with stage(settled=True) as (real, first, _):
        real.words.add(b"word")
        requests = b"<" + hashlib.sha256(b"word").digest(), b"<", b"=", b"Z", b""
        responses = [await first.ask(request) for request in requests]
        assert responses == [b"h", b"dword", b"d", b"u", b"u"]


@pytest.mark.long
async def test_own_deltas_are_skipped_and_a_bad_one_costs_no_other(stage):
    async with stage(settled=True) as (real, first, _):
        real.replica.publish(b"own")
        for delta in (b"bad", b"bad", b"good"):
            first.cluster.publish(NAME, delta)
        await trio.sleep(0.5)
        assert (real.words, real.count("replica_delta_failed")) == ({b"good"}, 2)


# -- repairing --------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize(
    ("rank", "was_pulled", "announces"), [(0, True, True), (0, False, False), (2, True, False)]
)
async def test_the_first_holder_announces_what_it_pulls(stage, rank, was_pulled, announces):
    async with stage(settled=True, rank=rank) as (_, first, second):
        if was_pulled:
            await second.ask(b"<")
        first.responses[b"<"] = b"dnew"
        await first.ask(b"g")
        assert await second.hears_announcement() == announces
        assert first.verbs == b"<"  # nothing was left to push


@pytest.mark.long
async def test_an_announcement_causes_a_pull_and_nothing_else(stage):
    async with stage(settled=True, rank=0) as (real, first, second):
        await first.ask(b"<")
        real.words.add(b"own")
        second.responses[b"<"] = b"dnew"
        second.cluster.publish(NEWS, b"")
        assert not await first.hears_announcement()
        assert (first.verbs, second.verbs) == (b"", b"<")


@pytest.mark.long
async def test_a_gap_causes_a_repair(stage, gossip_network):
    async with stage(settled=True) as (_, first, second):
        second.cluster.publish(NAME, b"delta")
        await trio.sleep(0.01)
        await gossip_network.crash(second.name)
        await trio.sleep(8)
        assert b"<" in first.verbs


@pytest.mark.long
async def test_gaps_cause_one_greeting_to_their_sender(stage, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.replicas.replicator.UNREAD_BYTES_DEFAULT", 1000)
    async with stage(settled=True) as (_, _, second):
        second.delays[b"g"] = 2
        for _ in range(2):
            for _ in range(100):
                second.cluster.publish(NAME, bytes(100))
            await trio.sleep(0.5)
        assert second.verbs == b"g"


@pytest.mark.long
async def test_a_failed_peer_that_returns_without_a_greeting_causes_a_repair(stage, gossip_network):
    async with stage(settled=True) as (real, first, second):
        second.status = b"-"
        with gossip_network.isolate(first.name):
            await trio.sleep(52)  # by then it has been reaped
            first.responses[b"<"] = b"dmissed"
        await gossip_network.wait_agreed()
        await trio.sleep(2)
        assert real.words == {b"missed"}


@pytest.mark.long
async def test_a_failed_peer_beyond_the_limit_is_not_remembered(stage, gossip_network, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.replicas.replicator._FAILED_MAX", 0)
    async with stage(settled=True) as (real, first, second):
        second.status = b"-"
        with gossip_network.isolate(first.name):
            await trio.sleep(12)
            first.responses[b"<"] = b"dmissed"
        await gossip_network.wait_agreed()
        await trio.sleep(2)
        assert real.words == set()


@pytest.mark.long
async def test_a_newcomer_causes_no_repair(stage, gossip_network):
    async with stage(settled=True) as (real, first, _), gossip_network.cluster("d", join="a") as d:
        newcomer = Scripted(d, real)
        await trio.sleep(3)
        assert (first.verbs, newcomer.verbs) == (b"", b"g")


@pytest.mark.long
async def test_a_greeting_from_an_unlisted_member_is_turned_down(stage):
    async with stage(settled=True) as (_, first, _):
        await first.cluster.leave()
        await trio.sleep(0.5)
        assert await first.ask(b"g") == b"s"


@pytest.mark.long
async def test_a_repair_waits_for_a_distant_first_holder(stage):
    async with stage(settled=True) as (_, first, second):
        first.delays[b"?"] = 1
        await second.ask(b"g")
        await trio.sleep(3)
        assert (first.verbs, second.verbs) == (b"<", b"")


@pytest.mark.long
async def test_a_repair_that_passes_over_a_silent_member_is_repeated(stage):
    async with stage(settled=True) as (_, first, second):
        first.delays[b"?"] = 100
        await second.ask(b"g")
        await trio.sleep(5)
        first.delays.clear()
        await trio.sleep(3)
        assert (first.verbs, second.verbs) == (b"<", b"<")


async def test_a_lone_holder_learns_that_its_state_is_too_large(gossip_network, caplog):
    async with gossip_network.cluster("a", message_bytes_max=100_000) as cluster:
        real = Words(cluster)
        await real.start()
        real.words.add(bytes(100_000))
        await trio.sleep(2)
        assert "message_bytes_max=100000" in caplog.text


# -- stopping ---------------------------------------------------------------------------


@pytest.mark.long
async def test_a_stop_cancels_a_repair_and_sends_an_equal_peer_only_a_digest(stage, caplog):
    async with stage(settled=True) as (real, first, _):
        first.delays[b"<"] = 100
        await first.ask(b"g")
        await trio.sleep(1.5)
        await real.cluster.leave()
        assert first.verbs == b"<o"
        assert "replica" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize(("status", "is_lost"), [(b"l", False), (b"-", True)])
async def test_an_heir_that_rejects_the_state_is_replaced(stage, caplog, status, is_lost):
    async with stage(settled=True) as (real, first, second):
        first.responses = {b"o": b"d", b"h": b"!ValueError: no"}
        second.status = status
        await real.cluster.leave()
        assert first.verbs == b"oh"
        assert (LOST in caplog.text) == is_lost


@pytest.mark.long
@pytest.mark.parametrize("is_cut_off", [False, True])
async def test_a_long_drain_hands_over_again_at_its_end(stage, caplog, is_cut_off):
    async with stage(settled=True) as (real, first, second), trio.open_nursery() as nursery:

        @real.cluster.answers("write")
        async def write(_):
            await trio.sleep(0.75 * real.cluster.config.drain_timeout)
            real.words.add(b"late")
            if is_cut_off:
                first.delays[b"h"] = 100

        first.responses[b"o"] = b"d"
        nursery.start_soon(second.cluster.ask, real.name, "write")
        await trio.sleep(0.1)
        await real.cluster.leave()
        assert (first.verbs, first.requests[-1]) == (b"ohoh", b"hlate")
        assert ("cut off unfinished work (replica 'words'" in caplog.text) == is_cut_off


@pytest.mark.long
async def test_a_member_that_rejoins_repairs_and_owes_its_state_again(stage, caplog):
    async with stage(settled=True) as (real, first, second):
        await real.cluster.leave()
        await real.cluster.join([first.name])
        await trio.sleep(2)
        assert b"<" in first.verbs
        first.status = second.status = b"Z"
        await real.cluster.leave()
        assert "cut off unfinished work (replica 'words'" in caplog.text
