"""A scripted member with a real ``CatchUp``, and the statuses that its peers report."""

import attrs

from tests.services.state.scripted import ScriptedHost
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Evidence
from trio_gossip.services._state.catch_up import (
    CatchUp,
)
from trio_gossip.services._state.holders import FirstKeys
from trio_gossip.services._state.neighbours import Neighbours
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus, encode_status

SAME = PeerStatus(phase=CatchUpPhase.SETTLED)
DIFFERENT = attrs.evolve(SAME, digest=7)
EMPTY = attrs.evolve(DIFFERENT, empty=frozenset(Scope))
OLD_STATE = attrs.evolve(DIFFERENT, age=600.0)
NEWS_OF_OLD_STATE = attrs.evolve(OLD_STATE, phase=CatchUpPhase.BEHIND)
NEWCOMER = attrs.evolve(EMPTY, phase=CatchUpPhase.JOINING)
FETCHING = attrs.evolve(DIFFERENT, phase=CatchUpPhase.FETCHING)
UNREAD = attrs.evolve(FETCHING, is_unread=True)
UNKNOWN = PeerStatus()
UNKNOWN_WITHOUT_SHARED_KEYS = PeerStatus(frozenset([Scope.SHARED]))

POLL = 0.1
"""Seconds within which a member that has just fallen behind asks a peer."""


class Plane:
    """A plane whose transfers the test ends."""

    def __init__(self):
        self.digest = 0
        self.is_empty = True
        self.responses = 0
        self.transfers = {}

    def is_comparing(self, peer):
        return peer in self.transfers

    def fetch(self, peer, ended):
        self.transfers[peer] = ended


class Member(ScriptedHost):
    """A member that has just started, and has no doubts about the ``peers`` that it knows."""

    def __init__(self, *peers):
        super().__init__(*peers)
        self.planes = [Plane(), Plane()]
        self.has_history = False
        self.holds_lease = False
        self.is_passing_on = False
        self.lacks_keys = False
        self.evidence = Evidence.SILENT
        first_keys = FirstKeys(
            are_missing=lambda: self.lacks_keys,
            members=self.members_on_own_hosts,
            evidence=lambda _: self.evidence,
        )
        neighbours = Neighbours(
            first_keys=first_keys,
            holds_lease=lambda: self.holds_lease,
            is_passing_on=lambda: self.is_passing_on,
        )
        self.catch_up = CatchUp(
            self, self.planes, self, lambda: None, neighbours=neighbours, is_stored=lambda: False
        )
        self.catch_up.on_started(self.now)

    def members_on_own_hosts(self):
        return [attrs.evolve(each, address=Address(each.name, 1)) for each in self.members()]

    @property
    def phase(self):
        return self.catch_up.status().phase

    def is_blank(self):
        return not self.has_history

    def is_supplied(self, age):
        return self.has_history

    @property
    def is_behind(self):
        return self.catch_up.is_behind

    @property
    def sources(self):
        """Return the peers from which records are being fetched."""
        return {peer for plane in self.planes for peer in plane.transfers}

    def write(self):
        self.planes[Scope.SHARED].is_empty = False
        self.catch_up.on_records_changed()

    def meet(self, name, **how):
        self.add(name, **how)
        self.catch_up.on_peer_appeared(name)

    def lose(self, name):
        self.remove(name)
        self.catch_up.on_member_gone(name)

    def answer(self, peer, status):
        self.respond(peer, encode_status(status))

    def end_transfer(self, peer, *, has_succeeded=True):
        for plane in self.planes:
            plane.transfers.pop(peer)(has_succeeded)

    def run(self, seconds, **statuses):
        """Let time pass, during which the named peers answer each request with their status."""
        end = self.now + seconds
        while self.catch_up.deadline <= end:
            self.world.now = max(self.now, self.catch_up.deadline)
            self.catch_up.handle_timeout()
            for peer in self.asked:
                if peer in statuses:
                    self.answer(peer, statuses[peer])
        self.world.now = end


def doubting(*peers):
    """Return a member whose doubt the first of its peers has caused."""
    member = Member(*peers)
    member.catch_up._doubt(peers[0])
    return member


def wanting_old_state(*peers):
    """Return a member that has heard of older state from the first of its peers."""
    member = Member(*peers)
    member.catch_up.on_seed_responded(peers[0], NEWS_OF_OLD_STATE)
    return member


def fetching(*peers):
    """Return a member that has begun a transfer from the first of its peers."""
    member = doubting(*peers)
    member.run(POLL, **{peers[0]: DIFFERENT})
    assert member.sources == {peers[0]}
    return member


def joined_through(peer):
    """Return a member that has joined its first peer, and found the same records."""
    member = Member()
    member.meet(peer)
    member.catch_up.on_seed_responded(peer, SAME)
    assert not member.is_behind
    return member
