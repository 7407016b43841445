"""A queued broadcast is dropped when its last recipient has gone, and no sooner."""

import random

import pytest

from tests.engine.bench import NEVER, UNPROBED, Bench, alive
from tests.engine.messaging.fetches import LONG, respond_to_fetch
from tests.engine.service_bench import Echo
from trio_gossip import Address, Config
from trio_gossip.codec._memberlist.serf import SERF_KEYS
from trio_gossip.codec.messages import Announce, Broadcast, Dead
from trio_gossip.engine import Engine
from trio_gossip.engine.membership._table import Membership

each_kind = pytest.mark.parametrize(
    ("payload", "key"),
    [(b"x", None), (b"x", b"key"), (LONG, None)],
    ids=["plain", "keyed", "long"],
)


def bench_with(*names, **changes):
    bench = Bench(push_pull_interval=NEVER, **UNPROBED, **changes)
    for name in names:
        bench.receive(name, alive(name, life=1))
    bench.answer(*names)
    bench.wait(5)
    return bench


def leave(bench, name):
    bench.receive(name, Dead(1, name, name))


def fail(bench, name):
    bench.receive(name, Dead(1, name, "accuser"))
    assert not bench.member(name).is_active


def gets_broadcast(bench, name, life=2):
    """Let a process announce itself, and return whether it is then sent a broadcast."""
    bench.clear()
    bench.answer(name)
    bench.receive(name, alive(name, 2, life=life))
    bench.wait(3)
    assert bench.member(name).is_active
    return bool(bench.messages(Broadcast | Announce, to=name))


@each_kind
@pytest.mark.parametrize("pause", [0, 5])
@pytest.mark.parametrize("newcomer", ["a", "new"])
def test_a_broadcast_does_not_outlast_its_last_recipient(payload, key, pause, newcomer):
    bench = bench_with("a")
    bench.do("broadcast", payload, key=key)
    leave(bench, "a")
    bench.wait(pause)
    assert not gets_broadcast(bench, newcomer)
    assert bench.count("broadcast_stranded") == 1
    assert bench.count("broadcast_dropped") == 0


def test_a_drain_does_not_wait_for_a_dropped_broadcast():
    bench = bench_with("a")
    bench.do("broadcast", LONG)
    assert bench.engine.unfetched_broadcasts()
    leave(bench, "a")
    bench.wait(1)
    assert not bench.engine.queued_broadcasts()
    assert not bench.engine.unfetched_broadcasts()


def test_a_forwarded_announcement_is_dropped_when_only_its_source_is_left():
    bench = bench_with("a", "b")
    bench.receive("a", Announce("a", 1, 1, len(LONG)))
    respond_to_fetch(bench)
    leave(bench, "b")
    assert not gets_broadcast(bench, "new")
    assert bench.count("broadcast_stranded") == 1


def test_only_the_broadcasts_from_the_last_peer_are_dropped():
    bench = bench_with("a", "b")
    bench.receive("a", Broadcast("a", 1, 1, b"of a"))
    bench.receive("b", Broadcast("b", 1, 1, b"of b"))
    bench.do("broadcast", b"own")
    leave(bench, "b")
    assert gets_broadcast(bench, "new")
    assert {sent.payload for sent in bench.messages(Broadcast)} == {b"of b", b"own"}


@pytest.mark.parametrize("is_detected", [True, False])
def test_a_successor_does_not_inherit_a_broadcast(is_detected):
    bench = bench_with("a", "b")
    bench.receive("a", Broadcast("a", 1, 1, b"x"))
    if is_detected:
        fail(bench, "b")
    assert not gets_broadcast(bench, "b")


def test_a_failed_process_that_returns_gets_the_broadcast():
    bench = bench_with("a", "b")
    bench.receive("a", Broadcast("a", 1, 1, b"x"))
    fail(bench, "b")
    bench.wait(0.2)
    assert gets_broadcast(bench, "b", life=1)
    assert bench.count("broadcast_stranded") == 0


@pytest.mark.parametrize("reap_time", [30.0, 300.0])
def test_a_broadcast_is_dropped_when_gossip_to_a_failed_member_ends(reap_time):
    bench = bench_with("a", "b", reap_time=reap_time)
    fail(bench, "b")
    bench.wait(bench.config.gossip_to_dead_time - 0.2)
    bench.do("broadcast", b"x")
    leave(bench, "a")
    bench.wait(0.19)
    assert bench.count("broadcast_stranded") == 0
    bench.wait(2)
    assert bench.count("broadcast_stranded") == 1
    assert not gets_broadcast(bench, "new")


@each_kind
def test_a_broadcast_made_while_alone_waits_for_the_first_peer(payload, key):
    bench = bench_with("a")
    bench.do("broadcast", b"old", key=key)
    leave(bench, "a")
    bench.do("broadcast", payload, key=key)
    bench.wait(20)
    assert gets_broadcast(bench, "a")
    assert b"old" not in [sent.payload for sent in bench.messages(Broadcast)]


def test_a_broadcast_made_while_alone_does_not_wait_for_a_second_peer():
    bench = bench_with()
    bench.do("broadcast", b"x")
    bench.know("a")
    leave(bench, "a")
    assert not gets_broadcast(bench, "new")


def test_changes_in_a_larger_cluster_do_not_search_the_table(monkeypatch):
    bench = bench_with(*"abcdefghijklmnopq")  # too many for echoes, also after a failure
    bench.do("broadcast", b"x")
    monkeypatch.setattr(Membership, "__iter__", lambda _: pytest.fail("the table was searched"))
    fail(bench, "a")
    bench.know("new")


def test_with_serfs_format_the_update_of_another_service_is_no_broadcast_and_stays():
    engine = Engine(
        Config.lan(name="me", wire="serf"),
        Address("10.0.0.1", 7946),
        rng=random.Random(1),
        packet_limit=1400,
        services=[Echo(SERF_KEYS)],
    )
    engine.start(now=0)
    engine.call_service(SERF_KEYS, lambda host, _: host.tell("key", b"update"), token=1, now=0)
    while engine.next_deadline < 5:
        engine.handle_timeout(now=engine.next_deadline)
    assert (SERF_KEYS, "key") in engine._context.queue.service
    assert not engine.statistics().counters.get("broadcast_stranded")
