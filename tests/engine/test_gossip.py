"""Gossip rounds, and the choice of successors on the hash ring."""

import pytest

from tests.engine.bench import UNPROBED, Bench, address_of, alive
from tests.engine.detecting import watching
from trio_gossip.codec.messages import Alive, Broadcast, Dead, Suspect
from trio_gossip.engine._context import DIRECT_NOTIFY_MAX
from trio_gossip.engine._queue.pace import Pace
from trio_gossip.engine.membership._digest import mark_of
from trio_gossip.engine.membership._ring import SUCCESSORS_MAX, Successors
from trio_gossip.testing import Observer, Simulation


def test_the_gossip_timer_stops_when_the_only_update_is_about_the_only_peer():
    """An update about the only other member is never sent, and must not keep the timer running."""
    bench = Bench()
    bench.know("a")
    bench.answer("a")
    bench.wait(5.0)
    assert ("gossip", 0) not in bench.engine._context.timers
    assert bench.engine.statistics().membership_queue == 1
    bench.clear()
    bench.know("b")
    bench.wait(0.3)
    assert {message.name for message in bench.messages(Alive, to="b")} == {"a"}
    bench.answer("b")
    bench.wait(5.0)
    assert bench.engine.statistics().membership_queue == 0


def test_each_target_of_a_round_gets_a_packet_of_its_own():
    bench = Bench(eager_copies=0, gossip_nodes=3)
    names = [f"n{number}" for number in range(6)]
    bench.know(*names)
    bench.wait(5.0)
    bench.clear()
    bench.do("update_meta", b"new")
    bench.do("handle_timeout")
    assert len(bench.sent) == 3
    assert len({sent.address for sent in bench.sent}) == 3


def test_half_of_a_broadcasts_copies_are_sent_eagerly_after_a_short_delay():
    bench = Bench()
    bench.know(*(f"n{number}" for number in range(8)))
    bench.wait(20.0)
    bench.clear()
    bench.do("broadcast", b"x")
    assert not bench.sent, "sending must wait briefly for further updates"
    bench.wait(0.002)
    assert len(bench.messages(Broadcast)) == 4
    assert len({sent.address for sent in bench.sent}) == 4
    bench.wait(3.0)
    assert len(bench.messages(Broadcast)) == 8


@pytest.mark.parametrize(("members", "copies"), [(99, 8), (100, 12)])
def test_the_copies_of_a_broadcast_grow_with_the_cluster(members, copies):
    bench = Bench(**UNPROBED)
    bench.know(*(f"n{number}" for number in range(members - 1)))
    bench.do("broadcast", b"x")
    bench.wait(20.0)
    assert len(bench.messages(Broadcast)) == copies


@pytest.mark.long
def test_eager_packets_are_rate_limited_with_separate_tokens_for_full_ones():
    bench = Bench(
        eager_burst=2, eager_rate=1.0, eager_full_burst=3, eager_full_rate=2.0, lazy_bytes=65536
    )
    bench.know(*(f"n{number}" for number in range(20)))
    bench.wait(20.0)
    bench.clear()
    bench.do("broadcast", b"x" * 100)
    bench.wait(0.01)
    assert len(bench.sent) == 2
    bench.clear()
    for number in range(6):
        bench.do("broadcast", bytes([number]) * 1200)
    bench.wait(0.01)
    assert len(bench.sent) == 3
    bench.wait(30.0)
    payloads = [message.payload for message in bench.messages(Broadcast)]
    assert all(payloads.count(bytes([number]) * 1200) == 8 for number in range(6))


def test_a_member_sends_no_eager_copies_after_a_stall():
    bench = Bench()
    bench.know(*(f"n{number}" for number in range(8)))
    bench.wait(20.0)
    bench.now += 5.0
    bench.do("handle_timeout")
    assert bench.count("stalled") == 1
    bench.clear()
    bench.do("broadcast", b"x")
    bench.wait(0.01)
    assert len(bench.messages(Broadcast)) <= 1, "only a due probe may piggyback it"
    bench.wait(5.0)
    assert len(bench.messages(Broadcast)) == 8


def test_a_broadcast_from_the_only_peer_is_not_queued():
    """If such messages stayed queued, a new member would receive hundreds of old ones."""
    bench = Bench()
    bench.know("a")
    bench.receive("a", Broadcast("a", 1, 1, b"x"))
    assert bench.engine.statistics().user_queue == 0


def test_members_that_left_receive_no_gossip():
    bench = Bench()
    bench.know("a", "b")
    bench.receive("a", Dead(1, "a", "a"))
    bench.receive("b", Dead(1, "b", "b"))
    bench.clear()
    bench.do("broadcast", b"x")
    bench.wait(5.0)
    assert not [sent for sent in bench.sent if sent.address in map(address_of, ("a", "b"))]


# -- successors ------------------------------------------------------------------------------------


def any_entry(entry):
    return True


def names(found):
    return [entry.member.name for entry in found]


def ring_order(bench, *members):
    """Return the members in ring order, starting after the local member."""
    ordered = sorted(members, key=lambda name: (mark_of(name), name))
    mine = (mark_of("me"), "me")
    return [each for each in ordered if (mark_of(each), each) > mine] + [
        each for each in ordered if (mark_of(each), each) < mine
    ]


def following(engine, wanted, count=32):
    """Return the successors of the engine's member, computed without the cache."""
    context = engine._context
    return Successors(context.table, context.name)(context.now, wanted, count)


MEMBERS = tuple(f"n{number}" for number in range(12))


def quiet(*members, **changes):
    """Return a bench that knows ``members`` and has finished gossiping about them."""
    bench = Bench(**changes)
    bench.know(*members)
    bench.wait(20.0)
    bench.clear()
    return bench


def test_every_member_is_the_successor_of_exactly_one_member():
    world = Simulation(1)
    processes = world.start_converged(list(MEMBERS))
    nexts = [names(following(process.engine, any_entry))[0] for process in processes]
    assert sorted(nexts) == sorted(MEMBERS)


def test_the_successor_search_stops_at_the_requested_count():
    bench = quiet(*MEMBERS)
    examined = []
    found = following(bench.engine, lambda entry: not examined.append(entry), 2)
    assert names(found) == ring_order(bench, *MEMBERS)[:2]
    assert examined == found


def test_the_successor_list_of_a_large_table_is_bounded():
    many = [f"m{number}" for number in range(3 * SUCCESSORS_MAX)]
    bench = Bench()
    bench.know(*many)
    found = following(bench.engine, any_entry)
    assert names(found) == ring_order(bench, *many)[:SUCCESSORS_MAX]


@pytest.mark.long
def test_successors_include_new_members_after_a_delay_and_drop_reaped_ones():
    bench = quiet(*MEMBERS)
    bench.receive("x", alive("another"))
    successors = Successors(bench.engine._context.table, "me")
    assert names(successors(bench.now, any_entry)) == ring_order(bench, *MEMBERS, "another")
    bench.receive("x", alive("late"))
    assert "late" not in names(successors(bench.now, any_entry)), (
        "rebuilds must be rate-limited, because each scans the whole table"
    )
    bench.wait(1.0)
    assert names(successors(bench.now, any_entry)) == ring_order(bench, *MEMBERS, "another", "late")
    bench.receive("late", Dead(1, "late", "late"))
    bench.wait(60.0)
    assert "late" not in names(successors(bench.now, any_entry))


@pytest.mark.long
def test_first_copies_are_spread_over_several_members_under_load():
    """Under load, one member must not get all first copies, at a thousand packets a second."""
    bench = quiet(*MEMBERS, eager_burst=1, eager_rate=100.0)
    for number in range(60):
        bench.do("broadcast", b"%d" % number)
        bench.wait(0.004)
    recipients = [sent.address for sent in bench.sent]
    assert max(map(recipients.count, recipients)) < len(recipients) / 2


def test_non_eager_copies_go_to_successors_in_ring_order():
    bench = quiet(*MEMBERS, **UNPROBED)
    bench.do("broadcast", b"x")
    bench.wait(0.01)
    bench.clear()
    bench.wait(5.0)
    recipients = [sent.address for sent in bench.sent if Broadcast in map(type, sent.messages)]
    assert recipients == [address_of(name) for name in ring_order(bench, *MEMBERS)[1:5]]


def test_a_copy_goes_to_another_member_if_the_successor_was_its_source():
    bench = quiet(*MEMBERS, **UNPROBED)
    second = ring_order(bench, *MEMBERS)[1]
    bench.receive(second, Broadcast("n3", 1, 1, b"x"))
    bench.wait(5.0)
    assert len(bench.messages(Broadcast)) == 8
    assert not bench.messages(Broadcast, to=second)


def test_a_round_sends_at_most_cold_packets_packets():
    bench = quiet(*MEMBERS, cold_packets=2, cold_gaps=(0.001,), transmit_floor=16)
    for number in range(4):
        bench.do("broadcast", b"%d" % number)
        bench.wait(0.06)
    most = 0
    for _ in range(20):
        bench.clear()
        bench.do("handle_timeout")
        recipients = [sent.address for sent in bench.sent if Broadcast in map(type, sent.messages)]
        assert len(recipients) == len(set(recipients)) <= 2
        most = max(most, len(recipients))
        bench.now = max(bench.now, bench.engine.next_deadline)
    assert most == 2, "broadcasts with different transmit counts must go to different successors"


def test_a_round_fills_no_packet_for_a_successor_whose_copy_is_not_due(monkeypatch):
    bench = quiet(*MEMBERS)
    outbox = type(bench.engine._context.outbox)
    fill, packets = outbox.gossip_packet, []

    def record(*arguments):
        packets.append(fill(*arguments))
        return packets[-1]

    monkeypatch.setattr(outbox, "gossip_packet", record)
    bench.do("broadcast", b"x")
    bench.wait(5.0)
    assert len(packets) > bench.engine._context.queue.pace.eager
    assert None not in packets


def test_pace_only_blocks_the_non_eager_levels_that_are_not_selected():
    never = float("inf")
    pace = Pace(copies=8, eager=4, gaps=(0.05, 0.1), interval=0.05, packets=6).only(range(5, 8, 2))
    assert [pace.gap(sent) for sent in range(8)] == [0.0] * 4 + [never, 0.1, never, 0.1]


@pytest.mark.long
def test_later_copies_in_a_small_cluster_do_not_wait_for_the_end_of_a_flood():
    """With two peers, each peer is the successor for several copies.

    A round must send more than the earliest of these, because during a flood there is always a new
    first copy.
    """
    rounds_alone = {"eager_burst": 1, "eager_rate": 1.0}
    bench = quiet("n1", "n2", **UNPROBED, **rounds_alone)
    bench.do("broadcast", b"first")
    for _ in range(500):
        bench.do("broadcast", b"flood")
        bench.wait(0.01)
    payloads = [message.payload for message in bench.messages(Broadcast)]
    assert payloads.count(b"first") == bench.engine._context.queue.pace.copies


class DeliveryCounter(Observer):
    """An observer that counts the members that received each broadcast."""

    def __init__(self):
        self.count = {}

    def event(self, process, event):
        payload = getattr(event, "payload", None)
        if payload is not None:
            self.count[payload] = self.count.get(payload, 0) + 1


@pytest.mark.long
def test_without_packet_loss_every_broadcast_reaches_all_members():
    """With only random targets, one broadcast in a hundred would miss a member."""
    world = Simulation(1, latency=(0.0005, 0.0015))
    members = [f"n{number:02}" for number in range(30)]
    world.start_converged(members)
    deliveries = DeliveryCounter()
    world.observe(deliveries)
    for number in range(150):
        world.do(members[number % 30], "broadcast", b"%d" % number)
        world.run(0.3)
    world.run(3.0)
    assert list(deliveries.count.values()) == [29] * 150


def test_messages_that_do_not_fit_one_packet_together_follow_in_further_packets():
    bench = Bench(packet_limit=400)
    messages = [alive(name, meta=bytes(250)) for name in "abc"]
    outbox = bench.engine._context.outbox
    outbox.packet(address_of("x"), "x", *messages, piggyback=False)
    bench.handle_outputs(outbox.drain())
    assert [sent.messages for sent in bench.sent] == [[each] for each in messages]


@pytest.mark.parametrize(("others", "is_eager"), [(0, False), (1, True)])
def test_a_crash_is_gossiped_eagerly_only_if_its_reporter_cannot_notify_everyone(others, is_eager):
    names = [f"n{number}" for number in range(DIRECT_NOTIFY_MAX + others)]
    bench = watching("x", *names)
    bench.receive("n0", Suspect(1, "x", "n0"), Dead(1, "x", "n0"))
    bench.wait(2 * bench.config.eager_coalesce)
    assert bool(bench.messages(Dead)) == is_eager


# -- the recipients of a broadcast's copies --------------------------------------------------------


def recipients_of_broadcasts(bench):
    return [sent.address for sent in bench.sent if Broadcast in map(type, sent.messages)]


def test_the_first_copy_of_each_isolated_broadcast_goes_to_the_nearest_successor():
    bench = quiet(*MEMBERS, **UNPROBED)
    nearest = ring_order(bench, *MEMBERS)[0]
    for _ in range(3):
        bench.clear()
        bench.do("broadcast", b"x")
        bench.wait(3.0)
        assert recipients_of_broadcasts(bench)[0] == address_of(nearest)


def test_eager_copies_over_the_rate_limit_go_to_the_next_successors_in_a_round():
    bench = quiet(*MEMBERS, **UNPROBED, eager_burst=1, eager_rate=1.0)
    bench.do("broadcast", b"x")
    bench.wait(1.5 * bench.config.cold_interval)
    successors = ring_order(bench, *MEMBERS)[:4]
    assert recipients_of_broadcasts(bench) == [address_of(name) for name in successors]


def test_a_round_sends_each_member_only_one_packet_of_a_backlog_of_broadcasts():
    bench = quiet("a", "b", "c", **UNPROBED)
    for _ in range(6):
        bench.do("broadcast", bytes(1000))
    bench.wait(0.01)
    bench.clear()
    bench.wait(5.0)
    deliveries = [(sent.at, sent.address) for sent in bench.sent]
    assert deliveries
    assert len(set(deliveries)) == len(deliveries)


def test_a_backlog_is_sent_completely_in_a_cluster_of_two():
    bench = quiet("a", **UNPROBED)
    for _ in range(10):
        bench.do("broadcast", bytes(1000))
    bench.wait(8.0)
    assert len(bench.messages(Broadcast)) == 10 * bench.config.transmit_floor


def test_gossip_continues_after_a_round_that_picked_only_the_source_of_a_broadcast():
    bench = quiet("a", "b", **UNPROBED, eager_copies=0, gossip_nodes=1, retransmit_mult=8)
    bench.receive("a", Broadcast("a", 1, 1, b"x"))
    bench.wait(9.0)
    assert len(bench.messages(Broadcast, to="b")) == 8
