"""What whole clusters send: packets and streams while idle, and the copies of one update."""

from collections import Counter

import pytest

from tests.engine.bench import NEVER
from tests.engine.clusters import cluster, split, states
from trio_gossip.codec.messages import Ack, Alive, Broadcast, Dead, Ping, ServiceNews, UserMessage
from trio_gossip.engine import OpenExchange
from trio_gossip.engine.membership._digest import mark_of
from trio_gossip.testing import Observer, Simulation
from trio_gossip.testing.checkers.inside import messages_of

pytestmark = pytest.mark.long

NAMES = "abcde"

CLUSTERS = pytest.mark.parametrize(
    ("settings", "probes", "push_pulls"),
    [
        pytest.param({}, 40, 0, id="default"),
        pytest.param({"summaries": False}, 40, 2, id="no digests"),
        pytest.param({"detector": "memberlist"}, 60, 0, id="memberlist detector"),
        pytest.param({"wire": "memberlist"}, 60, 2, id="memberlist wire"),
    ],
)
"""Settings, with the probes and push/pulls that each member starts in an idle minute."""


class Traffic(Observer):
    """The number of messages of each type, and of opened streams, by sender."""

    def __init__(self):
        self.messages = {}
        self.streams = Counter()

    def sent(self, process, data, address):
        for message in messages_of(data):
            self.messages.setdefault(type(message), Counter())[process.name] += 1

    def turned(self, process, outputs):
        self.streams[process.name] += sum(type(output) is OpenExchange for output in outputs)


def watch(world):
    traffic = Traffic()
    world.observe(traffic)
    return traffic


def idle_minute(world):
    """Let the cluster come to rest, and return the traffic of the minute after that."""
    assert world.run_until(world.agree, 300.0)
    world.run(60.0)
    traffic = watch(world)
    world.run(60.0)
    for process in world.processes.values():
        statistics = process.engine.statistics()
        assert (statistics.membership_queue, statistics.user_queue) == (0, 0)
    return traffic


def suffer_faults(world):
    """Send updates during packet loss, a partition and a pause, restart a member, and heal."""
    world.links.change(loss=0.2)
    split(world, "a", "b")
    world.do("a", "broadcast", b"news")
    world.do("c", "update_meta", b"meta")
    world.pause("d")
    world.run(40.0)
    assert states(world, "d") == {"failed"}
    world.resume("d")
    world.links.change(loss=0.0)
    world.links.heal()
    world.start("e", config=world.crash("e").config)
    world.join("e", "c")


@CLUSTERS
@pytest.mark.parametrize("has_healed", [False, True], ids=["new", "healed"])
def test_an_idle_cluster_sends_only_probes_and_periodic_push_pulls(
    settings, probes, push_pulls, has_healed
):
    world = cluster(*NAMES, **settings)
    if "wire" not in settings:  # memberlist's format carries no state
        world.write("a", "own", b"value")
        world.write("b", "shared", b"value", shared=True)
    if has_healed:
        suffer_faults(world)
    traffic = idle_minute(world)
    assert traffic.messages.keys() == {Ping, Ack}
    assert traffic.messages[Ping] == pytest.approx(dict.fromkeys(NAMES, probes), abs=1)
    assert traffic.messages[Ack].total() == pytest.approx(traffic.messages[Ping].total(), abs=2)
    # Without digests, a push/pull is followed by a stream for each of the two kinds of state.
    streams_each = 1 if "wire" in settings else 3
    assert max(traffic.streams.values()) <= push_pulls * streams_each


@CLUSTERS
@pytest.mark.parametrize("is_host_gone", [False, True], ids=["crash", "host gone"])
def test_an_idle_cluster_retries_a_failed_member_only_every_few_seconds(
    settings, probes, push_pulls, is_host_gone
):
    world = cluster(*NAMES, **settings)
    world.crash("e", host=is_host_gone)
    traffic = idle_minute(world)
    # A retry carries the verdict, so that a member that is still running refutes it.
    assert traffic.messages.keys() <= {Ping, Ack, Dead}
    for name in world.processes:
        pings = traffic.messages[Ping][name] - probes
        streams = traffic.streams[name] - push_pulls
        assert pings + streams <= 20


@pytest.mark.parametrize(
    ("wire", "broadcast"), [("native", Broadcast), ("memberlist", UserMessage)]
)
def test_no_member_sends_more_copies_of_an_update_than_the_transmit_limit(wire, broadcast):
    world = cluster(*"abcdefghij", wire=wire)
    world.run(30.0)
    traffic = watch(world)
    world.do("a", "broadcast", b"news")
    world.do("b", "update_meta", b"meta")
    world.run(30.0)
    for update, origin in ((broadcast, "a"), (Alive, "b")):
        copies = traffic.messages[update]
        assert copies[origin] == max(copies.values()) == 8


@pytest.mark.parametrize("size", [2, 3, 5])
def test_in_a_small_cluster_an_update_goes_once_from_each_member_to_each(size):
    world = cluster(*NAMES[:size])
    world.run(30.0)
    traffic = watch(world)
    world.do("a", "broadcast", b"news")
    world.run(5.0)
    world.write("b", "shared", b"value", shared=True)
    world.run(5.0)
    once_to_each = dict.fromkeys(NAMES[:size], size - 1)
    assert traffic.messages[ServiceNews] == once_to_each
    assert traffic.messages[Broadcast] == (once_to_each if size > 2 else {"a": 8})


def numbered(size):
    """Return a quiet cluster, and the names of its members in the order of the ring."""
    world = Simulation(1)
    names = [f"m{number}" for number in range(size)]
    world.start_converged(names, push_pull_interval=NEVER)
    world.run(1.0)
    return world, sorted(names, key=mark_of)


@pytest.mark.parametrize(("size", "copies"), [(6, 4), (16, 4), (17, 8)])
def test_the_echoes_of_both_neighbours_end_a_state_update_but_no_broadcast(size, copies):
    world, ring = numbered(size)
    traffic = watch(world)
    world.write(ring[0], "shared", b"value", shared=True)
    world.run(1.0)
    world.do(ring[0], "broadcast", b"news")
    world.run(1.0)
    assert traffic.messages[ServiceNews] == dict.fromkeys(ring, copies)
    assert traffic.messages[Broadcast] == dict.fromkeys(ring, 8)


def test_the_cold_copies_go_to_the_neighbour_whose_echo_is_missing():
    world, ring = numbered(9)
    traffic = watch(world)
    links = [(name, ring[4]) for name in ring if name != ring[4]]
    world.links.cut(links)
    world.write(ring[0], "shared", b"value", shared=True)
    world.run(0.3)
    assert ring[4] not in traffic.messages[ServiceNews]
    world.links.mend(links)
    world.run(0.15)
    sent = traffic.messages[ServiceNews]
    assert ring[4] in sent, "it has received the update, and forwards it"
    assert {name for name in ring if sent[name] > 4} == {ring[3], ring[5]}


@pytest.mark.parametrize("silent", [1, -1], ids=["successor", "predecessor"])
def test_a_silent_neighbour_does_not_take_all_cold_copies(silent):
    world, ring = numbered(9)
    traffic = watch(world)
    for key in "abc":  # The order is random, so one write in 16 does need anti-entropy.
        world.links.cut([(ring[0], name) for name in ring[1:]])
        world.write(ring[0], key, b"value", shared=True)
        world.run(0.02)
        world.links.mend([(ring[0], name) for name in ring[1:] if name != ring[silent]])
        world.run(0.7)
    assert set(traffic.messages[ServiceNews]) == set(ring)
