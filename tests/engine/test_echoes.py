"""In a small cluster, a member stops sending an update once it has heard it from each peer."""

import pytest

from tests.engine.bench import NEVER, UNPROBED, alive, settled
from tests.engine.service_bench import ECHO, Echo, ServiceBench
from trio_gossip.codec.messages import Alive, Broadcast, Dead, ServiceNews
from trio_gossip.engine.membership._digest import mark_of
from trio_gossip.engine.membership._ring import SUCCESSORS_MAX

NEWS = Broadcast("a", 1, 1, b"x")


def bench_with(*names, **changes):
    return settled(*names, push_pull_interval=NEVER, **UNPROBED, **changes)


def copies(bench, names):
    """Let the gossip end, and return the number of broadcasts that each member was sent."""
    bench.wait(3.0)
    return [len(bench.messages(Broadcast, to=name)) for name in names]


@pytest.mark.parametrize("names", ["ab", "abcd"])
@pytest.mark.parametrize("delay", [0.0, 0.01], ids=["heard first", "sent first"])
def test_each_peer_gets_one_copy_and_no_round_follows(names, delay):
    bench = bench_with(*names)
    bench.receive("a", NEWS)
    bench.wait(delay)
    for name in names[1:]:
        bench.receive(name, NEWS)
    bench.wait(0.01)
    assert ("gossip", 0) not in bench.engine._context.timers
    assert copies(bench, names) == [1] * len(names)
    assert bench.count("broadcast_stranded") == 0


def test_gossip_goes_on_while_a_peer_is_unheard():
    bench = bench_with(*"abc")
    bench.receive("a", NEWS)
    bench.receive("b", NEWS)
    bench.receive("stranger", NEWS)
    sent = copies(bench, "abc")
    assert sent[0] == 1, "the source gets only the echo"
    assert sum(sent) == 8
    assert not bench.engine._context.queue.user.echoed


def test_the_echo_of_a_replaced_broadcast_does_not_count():
    bench = bench_with(*"ab")
    bench.do("broadcast", b"old", key=b"key")
    bench.wait(0.01)
    [old] = bench.messages(Broadcast, to="a")
    bench.clear()
    bench.do("broadcast", b"new", key=b"key")
    bench.receive("a", old)
    bench.receive("b", old)
    assert sum(copies(bench, "ab")) == 8


def test_between_two_members_a_broadcast_is_not_echoed_and_awaits_no_echo():
    bench = bench_with("a")
    bench.receive("a", NEWS)
    assert copies(bench, "a") == [0]
    bench.do("broadcast", b"ours")
    assert not bench.engine._context.queue.user.echoed
    assert copies(bench, "a") == [8]


@pytest.mark.parametrize(("names", "changes"), [("abcde", {}), ("ab", {"eager_copies": 1})])
def test_nothing_is_echoed_unless_each_peer_gets_an_eager_copy(names, changes):
    bench = bench_with(*names, **changes)
    for name in names:
        bench.receive(name, NEWS)
    sent = copies(bench, names)
    assert (sent[0], sum(sent)) == (0, 8)


@pytest.mark.parametrize(("pause", "expected"), [(0.0, 8), (1.1, 2)])
def test_nothing_is_echoed_while_a_failed_member_gets_gossip(pause, expected):
    bench = bench_with(*"abc", gossip_to_dead_time=1.0)
    bench.receive("a", Dead(1, "c", "a"))
    bench.wait(pause)
    bench.receive("a", NEWS)
    bench.receive("b", NEWS)
    assert sum(copies(bench, "abc")) == expected


def test_a_member_that_joins_before_the_last_echo_gets_the_update():
    bench = bench_with(*"ab")
    bench.receive("a", NEWS)
    bench.wait(0.01)
    bench.know("c")
    bench.receive("b", NEWS)
    assert copies(bench, "c") != [0]


def test_a_broadcast_that_each_peer_has_sent_is_not_stranded_when_one_leaves():
    bench = bench_with(*"ab")
    bench.receive("a", NEWS)
    bench.receive("b", NEWS, Dead(1, "b", "b"))
    assert copies(bench, "ab") == [0, 0]
    assert bench.count("broadcast_stranded") == 0


def test_members_that_have_left_do_not_hide_a_ring_neighbour():
    names = [f"m{number}" for number in range(SUCCESSORS_MAX + 10)]
    bench = bench_with(*names)
    context = bench.engine._context
    ring = sorted([context.name, *names], key=mark_of)
    place = ring.index(context.name)
    after = ring[place + 1 :] + ring[:place]
    for name in after[4:-4]:
        bench.receive(name, Dead(1, name, name))
    assert context.echo_peers == (after[-1], after[0])


def test_a_claim_is_sent_in_full_although_each_peer_has_sent_it():
    bench = bench_with(*"abc")
    for name in "abc":
        bench.receive(name, alive("a", 2, meta=b"new"))
    bench.wait(3.0)
    assert len(bench.messages(Alive)) == 8


def test_the_update_of_a_programs_service_is_dropped_and_not_sent_back():
    class Forwarder(Echo):
        def news_untrusted(self, payload, source):
            self.host.tell("key", payload)

    bench = ServiceBench(services=[Forwarder()])
    bench.receive("a", ServiceNews(ECHO, b"x"))
    assert bench.engine._context.queue.service
    bench.wait(0.2)
    assert not bench.messages(ServiceNews)
    assert not bench.engine._context.queue.service
