"""When a member counts as behind, whom it asks and fetches from, and what it tells its peers."""

import math
from collections.abc import Container

import attrs
import pytest

from tests.services.state.scripted import OWN_LIFE, ScriptedHost
from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Evidence, RefusalReason
from trio_gossip._model.refusals import refusal_error
from trio_gossip.services._state.catch_up import (
    INTRODUCTION_SECONDS,
    CatchUp,
    Lack,
)
from trio_gossip.services._state.holders import FIRST_KEYS_SECONDS, FirstKeys
from trio_gossip.services._state.neighbours import Neighbours
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus, encode_status
from trio_gossip.services._state.unread import YOUNG_SECONDS
from trio_gossip.services._state.wait import (
    FIRST_POLL_SECONDS,
    PATIENCE_SECONDS,
    STALL_SECONDS,
    WAIT_SECONDS_MAX,
)
from trio_gossip.services._state.wire import parse_update_untrusted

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


# -- the status ------------------------------------------------------------------------------------


def test_a_member_with_an_unread_store_reports_no_age_for_which_peers_would_wait():
    member = Member()
    member.catch_up.on_store_unreadable()
    member.write()
    member.run(30)
    assert member.catch_up.status().age is None
    member.catch_up.on_store_read()
    assert member.catch_up.status().age == 30


@pytest.mark.parametrize(
    ("unread", "phase"), [(None, CatchUpPhase.BEHIND), ("me", CatchUpPhase.FETCHING)]
)
def test_a_member_reports_the_older_state_that_it_waits_for(unread, phase):
    member = wanting_old_state("a")
    if unread:
        member.catch_up.on_store_unreadable()
    status = member.catch_up.status()
    assert (status.phase, status.age) == (phase, OLD_STATE.age)


def test_a_mere_doubt_does_not_make_peers_wait():
    assert doubting("a").catch_up.status().phase is CatchUpPhase.SETTLED


def test_a_member_stops_passing_for_a_newcomer_at_the_first_response_of_a_seed():
    member = Member("a")
    member.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    assert member.catch_up.status().phase is CatchUpPhase.JOINING
    member.catch_up.on_seed_responded("a", SAME)
    assert member.catch_up.status().phase is CatchUpPhase.SETTLED


def test_a_newcomer_with_an_unread_store_does_not_cost_a_running_member_its_readiness():
    newcomer = Member()
    newcomer.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    newcomer.catch_up.on_store_unreadable()
    running = Member()
    running.has_history = True
    running.meet("new")
    running.catch_up.on_peer_visited("new", newcomer.catch_up.status())
    assert not running.is_behind


def test_the_state_does_not_pass_for_complete_while_a_store_may_add_to_it():
    member = Member()
    catch_up = member.catch_up
    catch_up.on_store_unreadable()
    assert catch_up.status().phase is CatchUpPhase.FETCHING
    catch_up.on_store_read()
    member.is_passing_on = True
    assert catch_up.status().phase is CatchUpPhase.FETCHING


# -- reasons for doubt -----------------------------------------------------------------------------


@pytest.mark.parametrize(("peers", "is_behind"), [("", False), ("ab", True)])
def test_a_member_that_becomes_active_is_behind_if_it_has_peers_to_ask(peers, is_behind):
    member = Member(*peers)
    member.catch_up.on_self_active()
    assert member.is_behind is is_behind


@pytest.mark.parametrize("holds_lease", [True, False])
def test_a_member_that_outlived_its_peers_stays_ready_only_if_it_kept_its_lease(holds_lease):
    member = joined_through("a")
    member.holds_lease = holds_lease
    member.lose("a")
    member.meet("b")
    assert member.is_behind is not holds_lease


def test_a_lease_does_not_excuse_a_member_from_asking_its_very_first_peer():
    member = Member()
    member.holds_lease = True
    member.meet("a")
    assert member.is_behind


@pytest.mark.parametrize(
    ("life", "seconds", "is_behind"),
    [
        pytest.param(OWN_LIFE - 1, 0, True, id="an elder"),
        pytest.param(OWN_LIFE - 1, INTRODUCTION_SECONDS, False, id="a newcomer with a slow clock"),
        pytest.param(OWN_LIFE + 1, 0, False, id="a newcomer"),
        pytest.param(0, 0, False, id="no start time"),
    ],
)
def test_only_an_elder_that_appears_in_the_first_seconds_costs_readiness(life, seconds, is_behind):
    member = joined_through("a")
    member.run(seconds)
    member.meet("b", life=life)
    assert member.is_behind is is_behind


@pytest.mark.parametrize(
    ("phase", "seconds", "is_behind"),
    [
        pytest.param(CatchUpPhase.SETTLED, 0, True, id="a member that has just appeared"),
        pytest.param(CatchUpPhase.JOINING, 30, True, id="a newcomer"),
        pytest.param(CatchUpPhase.SETTLED, 30, False, id="a periodic exchange"),
    ],
)
def test_a_visitors_older_state_is_awaited_only_if_the_visit_is_a_join(phase, seconds, is_behind):
    member = joined_through("a")
    member.meet("b")
    member.run(seconds)
    member.catch_up.on_peer_visited("b", attrs.evolve(OLD_STATE, phase=phase))
    assert member.is_behind is is_behind


@pytest.mark.parametrize(
    ("visitor", "has_asked", "is_behind"),
    [("a", True, False), ("b", False, False), ("b", True, True)],
)
def test_a_visitor_ends_the_wait_unless_another_peer_has_been_asked(visitor, has_asked, is_behind):
    member = Member()
    member.meet("a")
    member.meet("b")
    if has_asked:
        member.catch_up._doubt("a")
        member.run(POLL)
    member.catch_up.on_peer_visited(visitor, SAME)
    assert member.is_behind is is_behind


@pytest.mark.parametrize(("newcomer", "is_behind"), [("a", False), ("b", True)])
def test_a_newcomer_dispels_only_the_doubt_that_it_has_caused(newcomer, is_behind):
    member = doubting("a", "b")
    member.catch_up.on_peer_visited(newcomer, NEWCOMER)
    assert member.is_behind is is_behind


@pytest.mark.parametrize("waiting", [wanting_old_state, fetching])
def test_a_newcomer_does_not_end_the_wait_for_state_that_is_known_to_exist(waiting):
    member = waiting("a")
    member.catch_up.on_peer_visited("a", NEWCOMER)
    assert member.is_behind


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        ({}, True),
        ({"is_leaving": False}, False),
        ({"is_stored": False}, False),
        ({"digest": 7}, False),
    ],
)
def test_the_keys_count_as_stored_only_if_a_peer_leaves_with_the_same_in_a_file(change, is_kept):
    catch_up = Member("a").catch_up
    leaving = attrs.evolve(SAME, is_leaving=True, is_stored=True)
    catch_up.on_status_received("a", attrs.evolve(leaving, **change))
    assert catch_up.is_in_peer_store is is_kept


@pytest.mark.parametrize(("peer", "is_behind"), [("seed", True), ("other", False)])
def test_news_of_older_state_costs_readiness_only_along_a_join(peer, is_behind):
    member = joined_through("seed")
    member.meet("other")
    member.catch_up.on_status_received(peer, NEWS_OF_OLD_STATE)
    assert member.is_behind is is_behind


def test_older_state_is_fetched_from_any_peer_that_says_that_it_has_it():
    member = wanting_old_state("a", "b")
    member.catch_up.on_status_received("b", OLD_STATE)
    assert member.sources == {"b"}


def test_an_unasked_peer_with_the_same_records_does_not_dispel_a_doubt():
    member = doubting("a", "b")
    member.catch_up.on_status_received("b", SAME)
    assert member.is_behind


def test_a_member_that_has_the_older_state_already_inherits_its_age_and_stays_ready():
    member = joined_through("a")
    member.catch_up.on_status_received("a", attrs.evolve(SAME, age=600.0))
    assert not member.is_behind
    assert member.catch_up.status().age == 600
    assert not member.sent


def test_equal_records_prove_nothing_while_the_peer_itself_lacks_the_older_state():
    member = joined_through("a")
    member.catch_up.on_status_received("a", attrs.evolve(NEWS_OF_OLD_STATE, digest=SAME.digest))
    assert member.is_behind


def test_a_joining_peer_whose_file_has_the_same_records_costs_no_readiness():
    member = Member("a")
    member.catch_up.on_peer_visited("a", attrs.evolve(SAME, phase=CatchUpPhase.JOINING, age=600.0))
    assert not member.is_behind


def test_fellows_are_told_when_the_older_state_is_missed_and_when_it_has_arrived():
    member = joined_through("fellow")
    member.meet("a")
    member.catch_up.on_seed_responded("a", OLD_STATE)
    member.end_transfer("a")
    told = [(peer, parse_update_untrusted(payload).phase) for peer, payload in member.sent]
    assert told == [("fellow", CatchUpPhase.BEHIND), ("fellow", CatchUpPhase.SETTLED)]


def test_the_end_of_a_mere_doubt_costs_no_message():
    member = joined_through("fellow")
    member.meet("a")
    member.catch_up._doubt("a")
    member.run(POLL, a=SAME)
    assert not member.is_behind
    assert not member.sent


# -- unread stores ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("seconds", "is_joining", "has_history", "lack"),
    [
        pytest.param(0, False, False, Lack.PEER_STORE, id="new"),
        pytest.param(YOUNG_SECONDS, True, False, Lack.PEER_STORE, id="still joining"),
        pytest.param(YOUNG_SECONDS, False, False, Lack.NOTHING, id="running"),
        pytest.param(0, False, True, Lack.NOTHING, id="has data"),
    ],
)
def test_only_a_new_member_without_data_waits_for_a_peers_unread_store(
    seconds, is_joining, has_history, lack
):
    member = Member("a")
    member.catch_up.on_readiness_changed(is_joining=is_joining, is_leaving=False)
    member.has_history = has_history
    member.run(seconds)
    member.catch_up.on_status_received("a", UNREAD)
    assert member.catch_up.lack is lack


def test_no_member_waits_for_the_store_of_a_peer_whose_departure_it_would_miss():
    member = Member("a")
    member.catch_up.on_status_received("stranger", UNREAD)
    assert member.catch_up.lack is Lack.NOTHING


def test_neither_a_peers_store_nor_a_leave_replaces_the_wait_for_the_own_store():
    member = Member("a")
    member.catch_up.on_store_unreadable()
    member.catch_up.on_status_received("a", UNREAD)
    member.lose("me")
    assert member.catch_up.lack is Lack.OWN_STORE


@pytest.mark.parametrize(("gone", "unread"), [("a", None), ("me", None), ("b", "a")])
def test_the_wait_for_a_peers_store_lasts_while_both_members_are_active(gone, unread):
    member = Member("a", "b")
    member.catch_up.on_status_received("a", UNREAD)
    member.lose(gone)
    assert member.catch_up._unread.peer == unread


def test_the_wait_for_a_peers_store_has_no_time_limit_and_is_reported_if_it_is_long():
    member = Member("a")
    member.catch_up.on_status_received("a", UNREAD)
    member.run(PATIENCE_SECONDS - 1)
    assert not member.remarks
    member.run(WAIT_SECONDS_MAX)
    assert member.is_behind
    assert list(member.remarks) == ["unread store"]


def test_a_member_does_not_report_its_own_unread_store_as_a_peers():
    member = doubting("a")
    member.catch_up.on_store_unreadable()
    member.run(2 * PATIENCE_SECONDS)
    assert not member.remarks


@pytest.mark.parametrize(("has_history", "lack"), [(False, Lack.OWN_STORE), (True, Lack.NOTHING)])
def test_only_state_from_before_the_start_replaces_an_unread_store(has_history, lack):
    member = fetching("a")
    member.catch_up.on_store_unreadable()
    member.has_history = has_history
    member.end_transfer("a")
    assert member.catch_up.lack is lack


def test_a_newcomer_never_replaces_an_unread_store():
    member = doubting("a")
    member.catch_up.on_store_unreadable()
    member.has_history = True
    member.catch_up.on_peer_visited("a", NEWCOMER)
    assert member.catch_up.lack is Lack.OWN_STORE


# -- fetching --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("peer", "unread", "sources"), [("a", None, {"a"}), ("b", None, set()), ("b", "me", {"b"})]
)
def test_only_witnesses_are_fetched_from_unless_a_store_is_unread(peer, unread, sources):
    member = Member("a", "b")
    if unread:
        member.catch_up.on_store_unreadable()
    member.catch_up._doubt(witnesses=["a"])
    member.catch_up.on_seed_responded(peer, DIFFERENT)
    assert member.sources == sources


def test_a_member_is_ready_once_it_has_asked_each_witness():
    member = Member(*"abcdefgh")
    member.catch_up._doubt("a", witnesses=["g", "h"])
    member.run(POLL, g=SAME, h=SAME)
    assert not member.is_behind
    assert member.counters["state_status_asked"] == 2


@pytest.mark.parametrize("status", [SAME, EMPTY])
def test_a_peer_with_nothing_to_fetch_ends_the_wait_without_a_transfer(status):
    member = doubting("a")
    member.write()
    member.run(POLL, a=status)
    assert not member.is_behind


@pytest.mark.parametrize("status", [SAME, DIFFERENT])
def test_a_peer_that_is_behind_itself_neither_ends_the_wait_nor_is_fetched_from(status):
    member = doubting("a")
    member.run(POLL, a=attrs.evolve(status, phase=CatchUpPhase.BEHIND))
    assert member.is_behind
    assert not member.sources


@pytest.mark.parametrize(
    ("waiting", "status", "sources"),
    [
        (wanting_old_state, UNKNOWN, {"b"}),
        (wanting_old_state, UNKNOWN_WITHOUT_SHARED_KEYS, set()),
        (doubting, UNKNOWN_WITHOUT_SHARED_KEYS, {"b"}),
    ],
)
def test_a_peer_of_unknown_phase_is_fetched_from_unless_it_lacks_the_keys(waiting, status, sources):
    member = waiting("a", "b")
    member.catch_up.on_seed_responded("b", status)
    assert member.sources == sources


@pytest.mark.parametrize("status", [FETCHING, NEWCOMER])
def test_a_peer_that_is_getting_the_state_prolongs_the_wait_but_not_for_ever(status):
    member = doubting("a")
    member.run(2 * PATIENCE_SECONDS, a=status)
    assert member.is_behind
    member.run(WAIT_SECONDS_MAX, a=status)
    assert not member.is_behind


def test_a_comparison_that_is_already_running_is_awaited_and_not_repeated():
    member = doubting("a")
    member.planes[Scope.SHARED].fetch("a", ended=None)
    member.run(2 * PATIENCE_SECONDS, a=DIFFERENT)
    assert member.is_behind
    assert not member.planes[Scope.STATE].transfers


@pytest.mark.parametrize(("seconds", "sources"), [(0, {"a"}), (STALL_SECONDS, {"a", "b"})])
def test_the_state_is_transferred_twice_only_if_the_first_transfer_stalls(seconds, sources):
    member = fetching("a", "b")
    member.run(seconds)
    member.catch_up.on_seed_responded("b", DIFFERENT)
    assert member.sources == sources


def test_a_member_stays_behind_until_both_scopes_have_arrived():
    member = fetching("a")
    member.planes[Scope.STATE].transfers["a"](True)
    assert member.is_behind
    member.planes[Scope.SHARED].transfers["a"](True)
    assert not member.is_behind


def test_a_transfer_from_an_earlier_wait_does_not_end_the_next():
    member = fetching("a", "b")
    member.catch_up.on_seed_responded("b", SAME)
    member.catch_up._doubt("b")
    member.end_transfer("a")
    assert member.is_behind


def test_a_response_from_an_earlier_wait_does_not_end_the_next():
    member = doubting("a", "b")
    member.run(POLL)
    member.catch_up.on_seed_responded("b", SAME)
    member.catch_up._doubt("b")
    member.answer("a", SAME)
    assert member.is_behind


@pytest.mark.parametrize(("responses", "is_behind"), [(1, True), (0, False)])
def test_a_broken_transfer_prolongs_the_wait_only_if_it_made_progress(responses, is_behind):
    member = fetching("a")
    member.run(PATIENCE_SECONDS - 1)
    member.planes[Scope.SHARED].responses += responses
    member.end_transfer("a", has_succeeded=False)
    member.run(2)
    assert member.is_behind is is_behind


def test_another_peer_is_asked_after_a_transfer_without_any_response():
    member = fetching("a")
    member.meet("b")
    member.end_transfer("a", has_succeeded=False)
    member.run(POLL)
    assert member.asked == ["b"]


def test_a_failed_transfer_does_not_displace_the_peer_that_caused_a_later_doubt():
    member = fetching("a", "b")
    member.catch_up._doubt("b")
    member.meet("c")
    member.end_transfer("a", has_succeeded=False)
    member.run(POLL)
    assert member.asked == ["b"]


@pytest.mark.parametrize(
    ("waiting", "unread", "asked"),
    [(doubting, None, "a"), (doubting, "me", "b"), (wanting_old_state, None, "b")],
)
def test_only_a_mere_doubt_keeps_a_member_asking_the_same_peer(waiting, unread, asked):
    member = waiting("a")
    if unread:
        member.catch_up.on_store_unreadable()
    member.meet("b")
    member.run(POLL)
    member.answer("a", FETCHING)
    member.run(POLL)
    assert member.asked == [asked]


@pytest.mark.parametrize(
    ("reason", "asked"),
    [
        pytest.param(RefusalReason.NOT_ADMITTED, "a", id="it does not know this member yet"),
        pytest.param(RefusalReason.BUSY, "a", id="it is busy"),
        pytest.param(RefusalReason.WRONG_MEMBER, "b", id="another process has its address"),
    ],
)
def test_a_peer_is_asked_again_after_a_refusal_unless_another_process_sent_it(reason, asked):
    member = doubting("a")
    member.meet("b")
    member.run(POLL)
    member.respond("a", refusal_error("refused", reason, ""))
    member.run(POLL)
    assert member.asked == [asked]


@pytest.mark.parametrize("gone", ["ab", ["me"]], ids=["its peers", "the member"])
def test_the_wait_ends_without_a_warning_when_nobody_is_left_to_ask(gone):
    member = doubting("a", "b")
    for name in gone:
        member.lose(name)
    member.run(POLL)
    assert not member.is_behind
    assert not member.remarks


def test_a_member_that_gets_no_response_becomes_ready_in_the_end_and_says_so():
    member = doubting("a")
    member.run(PATIENCE_SECONDS - 1)
    assert member.is_behind
    member.run(2)
    assert not member.is_behind
    assert list(member.remarks) == ["state wait"]
    assert member.catch_up.deadline == math.inf


def test_after_the_time_limit_a_transfer_may_finish_but_no_other_peer_is_asked():
    member = fetching("a")
    member.run(PATIENCE_SECONDS)
    member.meet("b")
    member.run(PATIENCE_SECONDS)
    assert member.is_behind
    assert not member.asked


# -- members that have had no keys -----------------------------------------------------------------


def starting(**lives):
    """Return a member without keys, whose first join has reached some newcomers."""
    member = Member()
    member.lacks_keys = True
    member.catch_up.on_readiness_changed(is_joining=True, is_leaving=False)
    for name, life in lives.items():
        member.meet(name, life=life)
        member.catch_up.on_seed_responded(name, NEWCOMER)
    return member


def interrupted(*others, status=OLD_STATE):
    """Return a member without keys, whose transfer from "holder" has failed."""
    member = Member("holder", *others)
    member.lacks_keys = True
    member.catch_up.on_self_active()
    member.catch_up.on_seed_responded("holder", status)
    member.end_transfer("holder", has_succeeded=False)
    return member


@pytest.mark.parametrize(
    ("status", "phase"), [(NEWCOMER, CatchUpPhase.JOINING), (SAME, CatchUpPhase.SETTLED)]
)
def test_a_member_that_has_met_only_newcomers_stays_one_while_it_dials(status, phase):
    member = starting(a=OWN_LIFE + 1)
    with member.catch_up.introduction.dialling():
        member.catch_up.on_seed_responded("a", status)
        assert member.phase is phase
    assert member.phase is CatchUpPhase.SETTLED


@pytest.mark.parametrize(
    ("lives", "phase"),
    [
        ({"a": OWN_LIFE - 1}, CatchUpPhase.JOINING),
        ({"a": OWN_LIFE - 1, "b": OWN_LIFE + 1}, CatchUpPhase.JOINING),
        ({"a": OWN_LIFE}, CatchUpPhase.SETTLED),
        ({"a": OWN_LIFE + 1}, CatchUpPhase.SETTLED),
    ],
)
def test_only_the_wait_for_an_older_newcomer_makes_peers_wait(lives, phase):
    assert starting(**lives).phase is phase


def test_a_member_without_keys_waits_for_as_long_as_its_peer_is_a_newcomer():
    member = starting(a=OWN_LIFE - 1)
    member.catch_up.on_peer_visited("a", NEWCOMER)
    member.run(FIRST_KEYS_SECONDS + 10, a=NEWCOMER)
    assert member.is_behind
    member.run(2, a=EMPTY)
    assert not member.is_behind
    assert not member.remarks


@pytest.mark.parametrize("life", [OWN_LIFE - 1, OWN_LIFE + 1], ids=["older", "younger"])
def test_a_newcomer_tells_its_visitors_once_when_it_has_settled(life):
    member = starting(a=life)
    with member.catch_up.introduction.dialling():
        member.meet("b")
        member.catch_up.on_peer_visited("b", NEWCOMER)
        member.catch_up.on_search_ended()
        assert not member.sent
    member.catch_up.on_search_ended()
    assert bool(member.sent) is (life > OWN_LIFE)
    member.catch_up.on_status_received("a", EMPTY)
    assert not member.is_behind
    told = [parse_update_untrusted(payload).phase for peer, payload in member.sent if peer == "b"]
    assert told == [CatchUpPhase.SETTLED]


@pytest.mark.parametrize(("peer", "status"), [("a", NEWCOMER), ("b", EMPTY)])
def test_only_its_settled_source_releases_a_member_without_keys(peer, status):
    member = starting(a=OWN_LIFE - 1, b=OWN_LIFE + 1)
    member.catch_up.on_status_received(peer, status)
    assert member.is_behind


def test_a_member_without_keys_waits_as_long_as_a_peer_that_awaits_a_holder():
    member = starting(a=OWN_LIFE - 1)
    member.run(FIRST_KEYS_SECONDS - 2, a=FETCHING)
    assert member.is_behind
    member.run(3, a=FETCHING)
    assert not member.is_behind


@pytest.mark.parametrize(
    ("evidence", "others", "is_awaited"),
    [
        pytest.param(None, "a", True, id="active"),
        pytest.param(Evidence.STALLED, "a", True, id="paused"),
        pytest.param(Evidence.SILENT, "", True, id="cut off"),
        pytest.param(Evidence.SILENT, "a", True, id="cut off from several hosts"),
        pytest.param(Evidence.REFUSED, "", False, id="crashed"),
    ],
)
def test_a_holder_of_the_first_keys_is_awaited_while_it_may_return(evidence, others, is_awaited):
    member = interrupted(*others)
    if evidence is not None:
        member.evidence = evidence
        member.lose("holder")
    member.run(2 * PATIENCE_SECONDS, a=EMPTY)
    assert member.is_behind is is_awaited
    assert (member.phase is CatchUpPhase.FETCHING) is is_awaited
    assert list(member.remarks) == ["first keys" if is_awaited else "state wait"]


def test_the_wait_for_a_holder_has_a_limit():
    member = interrupted()
    member.lose("holder")
    member.run(FIRST_KEYS_SECONDS - 2)
    assert member.is_behind
    member.run(3)
    assert not member.is_behind
    assert member.counters["state_wait_timeout"] == 1


@pytest.mark.parametrize("status", [EMPTY, NEWCOMER])
def test_a_peer_without_keys_does_not_make_up_for_a_holder_of_new_ones(status):
    member = interrupted(status=DIFFERENT)
    member.evidence = Evidence.STALLED
    member.lose("holder")
    member.meet("a")
    member.catch_up.on_peer_visited("a", status)
    assert member.is_behind


def test_two_founders_that_have_written_keys_do_not_wait_for_each_other():
    member = doubting("twin")
    member.lacks_keys = True
    member.write()
    shared = member.planes[Scope.SHARED]
    shared.fetch("twin", ended=None)  # the comparison of their join is still running
    member.run(POLL, twin=DIFFERENT)
    del shared.transfers["twin"]
    assert member.is_behind
    member.run(STALL_SECONDS, twin=member.catch_up.status())
    assert not member.is_behind


def test_a_holder_that_returns_without_keys_is_no_longer_awaited():
    member = interrupted()
    member.run(2 * PATIENCE_SECONDS, holder=EMPTY)
    assert not member.is_behind


@pytest.mark.parametrize("status", [NEWS_OF_OLD_STATE, attrs.evolve(OLD_STATE, age=1.0)])
def test_a_holder_is_fetched_from_although_its_age_stood_still_in_a_pause(status):
    member = interrupted()
    member.run(POLL, holder=status)
    member.end_transfer("holder")
    assert not member.is_behind


# -- members that have gone -------------------------------------------------------------


def test_the_latest_peer_that_is_still_there_is_asked_first():
    member = Member("a", "b")
    for name in "cde":
        member.meet(name)
    member.lose("e")
    member.catch_up.on_writes_missed(())
    member.run(FIRST_POLL_SECONDS)
    assert member.asked == ["d"]


def test_a_fellow_that_has_gone_is_no_fellow_when_it_returns():
    member = Member("a", "b", "c")
    for name in "bc":
        member.catch_up.on_seed_responded(name, SAME)
    member.lose("b")
    member.meet("b")
    member.catch_up.on_status_received("b", OLD_STATE)
    assert not member.is_behind
    member.catch_up.on_seed_responded("a", OLD_STATE)
    assert [name for name, _ in member.sent] == ["c"]


def test_a_witness_that_has_gone_is_not_awaited():
    member = Member("a", "b")
    member.catch_up.on_writes_missed(["a", "b"])
    member.lose("a")
    member.run(POLL, b=SAME)
    assert not member.is_behind


@pytest.mark.parametrize("status", [None, DIFFERENT], ids=["source", "transfer"])
def test_another_peer_is_asked_at_once_if_the_awaited_one_has_gone(status):
    member = doubting("a", "b")
    if status is not None:
        member.run(POLL, a=status)
        member.catch_up.on_writes_missed(())  # so that it is no longer the source
    member.lose("a")
    member.run(0)
    assert member.asked == ["b"]


def test_no_table_keeps_the_name_of_a_member_that_has_gone():
    member = Member("a", "b")
    member.meet("gone")
    member.catch_up.on_writes_missed(["gone"])
    member.catch_up.on_seed_responded("gone", UNREAD)
    member.catch_up.on_seed_responded("gone", DIFFERENT)

    def tables_with_the_name():
        fields = vars(member.catch_up) | vars(member.catch_up._wait) | vars(member.catch_up._unread)
        return {
            field
            for field, value in fields.items()
            if value == "gone" or (isinstance(value, Container) and "gone" in value)
        }

    expected = {"_recent", "_fellows", "peer", "source", "witnesses", "transfers"}
    assert tables_with_the_name() == expected
    member.lose("gone")
    assert tables_with_the_name() == set()
