"""The promises of expiring maps, in random histories and in scenes that are too long for those."""

import random

import pytest
import trio

from tests.runtime.expiring import fault_histories
from tests.runtime.expiring.histories import LIMIT, SKEW, TTL, History, play
from trio_gossip import ExpiringMap
from trio_gossip._runtime.expiring.maps import ExpiringMaps
from trio_gossip._runtime.expiring.mesh import Mesh
from trio_gossip.engine._turn.health import LocalFaultGuard
from trio_gossip.services._expiring.intake import Intake
from trio_gossip.services._expiring.patience import Patience
from trio_gossip.services._expiring.replica import ExpiringReplica
from trio_gossip.testing import GossipNetwork

pytestmark = pytest.mark.long


@pytest.mark.history(24)
def test_histories_keep_the_promises(gossip_seed):
    history = play(gossip_seed)
    assert not history.broken, "\n".join(history.story)


@pytest.mark.history(20)
def test_members_that_wait_for_a_locked_file_get_its_keys(gossip_seed):
    history = play(gossip_seed, steps=1, last="late_file", stores=["gossip.db"])
    assert not history.broken, "\n".join(history.story)


def test_no_expired_row_stays_in_the_store_when_an_older_copy_arrives_late():
    history = play(1798900974341)
    assert not history.broken, "\n".join(history.story)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "fault", "promise"),
    [
        (Intake, "awaited", lambda *_: [], "lost"),
        (ExpiringMap, "flush", staticmethod(trio.lowlevel.checkpoint), "returned"),
        (ExpiringReplica, "due_ms", float("inf"), "leak"),
        (Mesh, "wrong_clocks", lambda _: ["w1"], "clock"),
    ],
)
def test_histories_find_a_planted_fault(monkeypatch, owner, method, fault, promise):
    monkeypatch.setattr(owner, method, fault)
    assert any(promise in play(seed).broken for seed in range(40))


@pytest.mark.history(20)
def test_histories_with_faults_of_links_and_pauses_keep_the_promises(gossip_seed):
    history = fault_histories.play(gossip_seed)
    assert not history.broken, "\n".join(history.story)


async def confirm_at_once(*_):
    return ()


def count_each_claim_as_an_absence(guard, _now):
    guard.absences += 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "fault", "scene", "promise"),
    [
        (Patience, "give_up", lambda _: None, "closed_port", "stuck"),
        (Patience, "settle", Patience.give_up, "short_pause", "skipped"),
        (ExpiringMaps, "flush", confirm_at_once, "cut_link", "returned"),
        (LocalFaultGuard, "declared_failed", lambda *_: None, "fatal_pause", "unaware"),
        (
            LocalFaultGuard,
            "declared_failed",
            count_each_claim_as_an_absence,
            "partition",
            "unready",
        ),
    ],
)
def test_histories_with_faults_find_a_planted_one(
    monkeypatch, owner, method, fault, scene, promise
):
    monkeypatch.setattr(owner, method, fault)
    assert any(promise in fault_histories.play(seed, last=scene).broken for seed in range(20))


def test_a_map_that_is_only_read_adds_no_traffic():
    def traffic(use):
        async def main():
            async with network.clusters("a", "b") as (a, _):
                use(a)
                await trio.sleep(25)
                return network.statistics()

        network = GossipNetwork(1)
        return network.run(main)

    idle = traffic(lambda _: None)
    assert traffic(lambda it: it.expiring("m", ttl=TTL).get("k")) == idle
    assert traffic(lambda it: it.expiring("m", ttl=TTL).set("k", b"")) != idle


async def test_memory_and_the_file_level_off_under_steady_writes(gossip_network, nursery):
    history, sizes = History(gossip_network, nursery, random.Random(0), store="gossip.db"), []
    await history.start(history.hosts)
    writer = history.workers[0]
    file = gossip_network._file(history.hosts[-1], history.store).database
    for turn in range(12):
        history.skip((TTL + SKEW) / 2)
        await history.flush(writer, [history.put(writer, f"{turn}/{n}", TTL) for n in range(LIMIT)])
        await trio.sleep(11)  # until the members have noticed the date
        sizes.append((history.leftovers(), file.execute("PRAGMA page_count").fetchone()[0]))
    records, pages = zip(*sizes[4:], strict=True)
    assert set(records) == {2 * 2 * LIMIT * len(history.workers)}  # two turns, in two places
    assert pages[-1] <= pages[0] + 2
    assert not history.broken
