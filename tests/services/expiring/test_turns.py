"""The order of a member's routine comparisons, without any I/O."""

from __future__ import annotations

from itertools import pairwise, permutations

import pytest

from tests.services.expiring.peers import Peer
from trio_gossip.services._expiring.channels import DONE, Receiver
from trio_gossip.services._expiring.intake import COMPARE_SECONDS, Intake


class Reader:
    """A member whose peers are named ``host-number``. Those that are not silent respond at once."""

    def __init__(self, peers):
        self.me = Peer("me")
        self.intake = Intake(self.me.counted.append, host_of)
        self.silent = set()
        for peer in peers:
            self.connect(peer)

    def connect(self, peer):
        self.intake.add(Receiver(self.me, peer))
        assert self.wait(0) == [peer]

    def disconnect(self, peer):
        self.intake.remove(self.intake.receivers[peer], is_active=False)

    def wait(self, seconds):
        """Return the peers with which a comparison starts after that time."""
        self.me.now += seconds
        idle = [each for each in self.intake.receivers.values() if not each.is_comparing]
        self.intake.advance(self.me.running_time())
        started = [receiver for receiver in idle if receiver.is_comparing]
        for receiver in started:
            if receiver.peer not in self.silent:
                receiver.on_record(DONE, 0, int(self.me.wall_ms()), b"\0")
        return [receiver.peer for receiver in started]

    def turn(self):
        """Return the peer of the next routine comparison, and check that there is no other."""
        assert self.wait(COMPARE_SECONDS - 1) == []
        (peer,) = self.wait(1)
        assert self.wait(0) == []
        return peer


def host_of(peer):
    return peer.partition("-")[0]


def workers(**hosts):
    return [f"{host}-{number}" for host, count in hosts.items() for number in range(count)]


def longest_wait(turns, wanted):
    """Return the most turns that it takes to reach ``wanted``, from any point."""
    places = [place for place, name in enumerate(turns) if name == wanted]
    return max(later - earlier for earlier, later in pairwise([-1, *places, len(turns)]))


@pytest.mark.parametrize("sizes", [(4, 3, 4), (8, 7, 8), (8, 7, 1), (1, 7, 2)])
def test_the_host_between_the_ends_of_a_cut_link_gets_every_third_turn(sizes):
    hosts = dict(zip(("writer", "own", "between"), sizes, strict=True))
    for order in permutations(hosts.items()):
        for turns_before in range(3):
            reader = Reader(workers(**dict(order)))
            for _ in range(turns_before):
                reader.turn()
            reader.silent.update(workers(writer=hosts["writer"]))
            turns = [host_of(reader.turn()) for _ in range(30)]
            assert longest_wait(turns, "between") <= 3


@pytest.mark.parametrize("sizes", [[1], [8], [1] * 20, [3] * 10, [8, 1], [12, 3, 1, 1]])
def test_each_peer_gets_its_turn(sizes):
    hosts = {f"host{number}": size for number, size in enumerate(sizes)}
    peers = workers(**hosts)
    reader = Reader(peers)
    turns = [reader.turn() for _ in range(3 * len(sizes) * max(sizes))]
    for peer in peers:
        assert longest_wait(turns, peer) == len(hosts) * hosts[host_of(peer)]


@pytest.mark.parametrize("pattern", ["a-new{}", "new{}-0"], ids=["workers", "hosts"])
def test_peers_that_come_and_go_keep_no_other_from_its_turn(pattern):
    peers = workers(a=3, b=3, c=1)
    reader = Reader(peers)
    turns = []
    for number in range(60):
        visitor = pattern.format(number)
        reader.connect(visitor)
        turns.append(reader.turn())
        reader.disconnect(visitor)
    for peer in peers:
        assert longest_wait(turns, peer) <= 9
    assert len(reader.intake._hosts) <= 4


def test_a_silent_worker_keeps_no_other_of_its_host_from_its_turn():
    reader = Reader(workers(a=2, b=1))
    reader.silent.add("a-0")
    assert [reader.turn() for _ in range(5)] == ["a-0", "b-0", "a-1", "b-0", "a-1"]


def test_a_member_whose_peers_have_gone_compares_with_nobody():
    reader = Reader(["a-0"])
    assert reader.turn() == "a-0"
    reader.disconnect("a-0")
    assert reader.wait(COMPARE_SECONDS) == []
