"""The count of hosts: who is outvoted, for how long, and what members tell each other of it."""

import math

import attrs
import pytest

from tests.services.jobs.boards import VERSIONS
from tests.services.jobs.ranked import CLAIMING, LEASED, NAME, ONCE, PLAIN, RUNNING
from tests.services.jobs.served import STREAM, Served
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import Member, MemberState
from trio_gossip.services._jobs import hosts, wire
from trio_gossip.services._jobs.board import Board
from trio_gossip.services._jobs.hosts import HOLD_LEASES, STABLE_LEASES, Side, Wait
from trio_gossip.services._jobs.wire import Absentee, Outvoted, Row

LEASE, LIMIT = 4.0, 300.0
STABLE = STABLE_LEASES * LEASE + 1


def member(name):
    """Return a member whose host is the first letter of its name."""
    return Member(name, Address(name[0], len(name)), MemberState.ALIVE, 1, b"", VERSIONS)


def report(seconds, *names):
    return Outvoted(seconds, tuple(Absentee(name[0], name) for name in names))


class Counter:
    """One member's board, whose peers send nothing by themselves."""

    def __init__(self, name, others, *, limit=LIMIT, age=STABLE):
        self.now = 0.0
        self.responding = set()
        self.board = Board(
            name,
            LEASE,
            lambda: 1,
            lambda _: None,
            outvoted_limit=limit,
            host_responds=self.responding.__contains__,
        )
        self.hosts, self.tables = self.board.hosts, self.board.tables
        self.members = {}
        self.join(name, *others)
        self.run_for(age)

    @property
    def side(self):
        return self.hosts.side

    def run_for(self, seconds):
        """Decide at the times that the board asks for, and at the end."""
        end = self.now + seconds
        while (due := self.board.decide(self.now)) < end:
            self.now = due
        self.now = end
        self.board.decide(end)

    def show(self, *, have_ended=False, is_isolated=False):
        members = list(self.members.values())
        self.board.set_members(members, lambda _: have_ended, self.now, is_isolated=is_isolated)
        self.board.decide(self.now)

    def join(self, *names):
        self.members |= {name: member(name) for name in names}
        self.show()

    def suspect(self, *names):
        for name in names:
            self.members[name] = attrs.evolve(self.members[name], state=MemberState.SUSPECT)
        self.show()

    def move(self, name, host):
        self.members[name] = attrs.evolve(self.members[name], address=Address(host, 1))
        self.show()

    def remove(self, *names, have_ended=False):
        for name in names:
            del self.members[name]
        self.show(have_ended=have_ended)

    def forget(self, name):
        self.hosts.forget(name)
        self.run_for(0)

    def hear(self, name, wait):
        needs_message = self.hosts.hear(self.tables.peers[name], wait, self.now)
        self.run_for(0)
        return needs_message

    def report(self, name):
        return self.hosts.report(self.tables.peers[name], self.now)

    def give_entry(self, name, flags):
        peer = self.tables.peers[name]
        peer.replica.heard_at = self.now
        self.tables._set(peer, NAME, Row(flags, 0))


@pytest.mark.parametrize(
    ("name", "others", "silent", "side"),
    [
        ("a", "bc", "c", Side.MAJORITY),
        ("a", "bc", "bc", Side.OUTVOTED),
        ("a", "b", "b", Side.MAJORITY),
        ("b", "a", "a", Side.OUTVOTED),
        ("d", "abc", "bc", Side.MAJORITY),
        ("d", "abc", "ab", Side.OUTVOTED),
        ("a", ["b", "c", "c2", "c33"], ["c", "c2", "c33"], Side.MAJORITY),
        ("a", ["a2", "a33", "b", "c"], "bc", Side.OUTVOTED),
        ("b", ["a", "a2"], "a", Side.MAJORITY),
    ],
)
@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_most_hosts_decide_and_the_first_breaks_a_tie(name, others, silent, side, silence):
    counter = Counter(name, others)
    silence(counter, *silent)
    assert counter.side is side


@pytest.mark.parametrize(("seconds", "side"), [(0, Side.OUTVOTED), (STABLE, Side.MAJORITY)])
def test_a_new_address_wins_a_tie_only_once_the_other_host_must_know_it(seconds, side):
    counter = Counter("c", "b")
    counter.move("c", "a")
    counter.run_for(seconds)
    counter.suspect("b")
    assert counter.side is side


@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_a_new_address_does_not_end_the_wait_of_the_loser_of_a_tie(silence):
    counter = Counter("c", "b")
    silence(counter, "b")
    counter.run_for(STABLE)
    counter.move("c", "a")
    counter.run_for(STABLE)
    assert counter.side is Side.WAITING


def test_the_winner_of_a_tie_stays_so_at_a_lower_address():
    counter = Counter("b", "c")
    counter.suspect("c")
    counter.move("b", "a")
    assert counter.side is Side.MAJORITY


def test_an_address_that_no_other_host_has_known_loses_no_tie():
    counter = Counter("c", "")
    counter.move("c", "a")
    counter.join("b")
    counter.suspect("b")
    assert counter.side is Side.MAJORITY


def test_an_isolated_member_is_outvoted_although_it_lists_all_as_alive():
    counter = Counter("a", "bc")
    counter.show(is_isolated=True)
    assert counter.hosts.wait()[:2] == (("b", "c"), ("b", "c"))


def test_a_peer_that_leaves_a_request_unanswered_becomes_silent():
    counter = Counter("b", "a")
    counter.tables.peers["a"].link.asked_at = counter.now
    counter.run_for(1)
    assert counter.side is Side.MAJORITY
    counter.run_for(1.5)
    assert counter.side is Side.OUTVOTED


def test_hosts_whose_members_have_left_do_not_count():
    counter = Counter("c", "ab")
    counter.remove(*"ab", have_ended=True)
    assert counter.side is Side.MAJORITY


def test_a_host_that_responds_for_its_suspect_is_not_away():
    counter = Counter("b", "a")
    counter.responding.add("a")
    counter.suspect("a")
    assert counter.side is Side.MAJORITY
    counter.remove("a")
    counter.board.note_response(member("a"), counter.now, has_ended=False)
    counter.run_for(0)
    assert counter.side is Side.MAJORITY


def test_an_isolated_member_that_gives_up_paused_peers_does_not_wait_for_their_hosts():
    counter = Counter("c", "ab")
    counter.responding.update("ab")
    counter.suspect(*"ab")
    counter.remove(*"ab")  # without a verdict, so no note of a response follows
    assert counter.side is Side.MAJORITY


def test_a_host_that_has_refused_a_connection_may_vanish_afterwards():
    counter = Counter("b", "a")
    counter.tables.peers["a"].link.is_closed = True
    counter.suspect("a")
    assert counter.side is Side.MAJORITY
    counter.remove("a")
    assert counter.side is Side.MAJORITY


def test_without_a_limit_nobody_waits():
    counter = Counter("c", "abd", limit=0)
    counter.remove(*"ab")
    counter.hear("d", report(100, *"ab"))
    assert counter.hosts.wait() is None


def test_a_side_stops_after_a_lease_and_resumes_at_the_limit():
    counter = Counter("c", "ab")
    began = counter.now
    counter.remove(*"ab")
    counter.run_for(LEASE - 0.1)
    assert counter.side is Side.OUTVOTED
    counter.run_for(0.2)
    assert counter.side is Side.WAITING
    assert counter.hosts.wait() == Wait(("a", "b"), ("a", "b"), began + LIMIT)
    counter.run_for(LIMIT - LEASE - 1)
    assert counter.side is Side.WAITING
    counter.run_for(2)
    assert counter.side is Side.MAJORITY


def test_a_side_resumes_at_the_limit_although_its_suspects_have_not_failed():
    counter = Counter("c", "ab", limit=10)
    counter.suspect(*"ab")
    counter.run_for(11)
    assert (counter.side, counter.hosts.wait()) == (Side.RESUMED, None)


def test_the_wait_ends_when_enough_hosts_return():
    counter = Counter("c", "ab")
    counter.remove(*"ab")
    counter.run_for(60)
    counter.join("b")
    assert counter.side is Side.MAJORITY


@pytest.mark.parametrize(("pause", "side"), [(1, Side.WAITING), (STABLE, Side.MAJORITY)])
def test_a_side_that_has_just_regained_a_majority_still_misses_the_other_hosts(pause, side):
    counter = Counter("a", "bcde")
    counter.remove(*"cde")
    counter.run_for(60)
    counter.join("c")
    counter.run_for(pause)
    counter.remove("c")
    assert counter.side is side


def test_a_host_that_returns_late_has_no_vote_although_nothing_was_counted_meanwhile():
    counter = Counter("c", "ab")
    counter.remove("a")
    counter.now += STABLE  # b drops a meanwhile, and wins a tie with c
    counter.join("a")
    counter.remove("b")
    assert counter.side is Side.OUTVOTED


def test_hosts_that_join_a_small_side_give_it_no_majority():
    counter = Counter("c", "ab")
    counter.remove(*"ab")
    counter.join(*"def")
    counter.run_for(60)
    assert counter.side is Side.WAITING


@pytest.mark.parametrize(("pause", "side"), [(1, Side.OUTVOTED), (STABLE, Side.MAJORITY)])
def test_a_failed_host_counts_for_a_while(pause, side):
    counter = Counter("a", "bc")
    counter.remove("b")
    counter.run_for(pause)
    counter.remove("c")
    assert counter.side is side


def test_a_healthy_member_has_no_timer_and_nothing_to_report():
    counter = Counter("a", "bc")
    counter.join("d")
    counter.remove("b")
    assert counter.hosts.count(counter.now) == math.inf
    assert counter.report("c") is None


def test_all_peers_are_asked_whenever_the_number_of_hosts_in_doubt_has_doubled():
    counter = Counter("a", "bcdefghijk")
    counter.board.offer(PLAIN, counter.now)
    asked_after = ""
    for name in "bcdefghi":
        counter.suspect(name)
        if counter.board.stalls.take_polled():
            asked_after += name
    assert asked_after == "cei"


@pytest.mark.parametrize(("second", "is_asked"), [("c", True), ("d2", False)])
def test_crashes_that_empty_two_hosts_have_all_peers_asked(second, is_asked):
    counter = Counter("a", ["b", "c", "d", "d2"])
    counter.board.offer(PLAIN, counter.now)
    for name in ("b", second):
        assert not counter.board.stalls.polled
        counter.remove(name, have_ended=True)
        counter.board.note_response(member(name), counter.now, has_ended=True)
        counter.run_for(0)
    assert bool(counter.board.stalls.polled) is is_asked


def test_only_a_limited_number_of_removed_members_is_remembered(monkeypatch):
    monkeypatch.setattr(hosts, "REMOVED_MAX", 3)
    counter = Counter("z", "abcde")
    counter.remove(*"abcde")
    assert counter.hosts.wait().members == ("c", "d", "e")


# -- jobs ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("spec", "is_shared", "stops"),
    [(PLAIN, True, True), (PLAIN, False, False), (ONCE, False, True), (LEASED, True, False)],
)
@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_a_waiting_member_stops_what_the_other_side_could_run(spec, is_shared, stops, silence):
    counter = Counter("c", "ab")
    job = counter.board.offer(spec, counter.now)
    if is_shared:
        counter.give_entry("a", wire.PRESENT)
    counter.run_for(0)
    silence(counter, *"ab")
    counter.run_for(LEASE)
    job.start()
    assert counter.hosts.stops(job) is stops


@pytest.mark.parametrize(
    ("absentee", "flags", "stops"),
    [("b", 0, False), ("b", wire.PRESENT, True), ("b", None, True), ("x", 0, True)],
    ids=["without the job", "with the job", "never heard", "never met"],
)
@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_a_told_member_stops_a_job_unless_it_knows_that_no_absentee_has_it(
    absentee, flags, stops, silence
):
    counter = Counter("c", "abd")
    job = counter.board.offer(PLAIN, counter.now)
    counter.run_for(0)
    if flags is not None:
        counter.give_entry("b", flags)
    silence(counter, "b")
    counter.hear("a", report(100, absentee))
    job.start()
    assert (counter.side, counter.hosts.stops(job)) == (Side.TOLD, stops)


def test_an_absentee_without_jobs_stays_known_while_the_reports_go_on():
    counter = Counter("c", "abd")
    job = counter.board.offer(PLAIN, counter.now)
    counter.give_entry("b", 0)
    counter.remove("b")
    for _ in range(3):
        counter.hear("a", report(100, "b"))
        counter.run_for(STABLE)
    job.start()
    assert (counter.side, counter.hosts.stops(job)) == (Side.TOLD, False)


@pytest.mark.parametrize(
    ("silent", "flags", "rivals"),
    [
        ("cde", CLAIMING, "cde"),
        ("cde", RUNNING, ""),
        ("cde", CLAIMING | wire.LEASED, ""),
        ("cde", wire.PRESENT, ""),
        ("c", CLAIMING, ""),
    ],
)
@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_before_the_wait_the_absentees_are_rivals_of_a_new_claim(silent, flags, rivals, silence):
    counter = Counter("a", "bcde")
    silence(counter, *silent)
    counter.join("n")
    counter.give_entry("n", flags)
    found = counter.hosts.absent_rivals(counter.tables.peers["n"])
    assert found == [wire.member_id(member(name)) for name in rivals]
    assert counter.report("n") is None


def with_a_failed_runner(runner="b", flags=RUNNING):
    counter = Counter("a", ["a2", "b", "c"])
    counter.give_entry(runner, flags)
    counter.remove(runner)
    return counter


def test_a_silent_members_claim_is_honoured_until_it_has_had_time_to_stop():
    counter = with_a_failed_runner()
    counter.run_for(HOLD_LEASES * LEASE - 0.1)
    assert counter.tables.claimants
    counter.run_for(0.2)
    assert not counter.tables.claimants
    assert not counter.tables.lingering


def test_the_claim_of_a_member_on_the_same_host_is_not_honoured():
    assert not with_a_failed_runner("a2").tables.claimants


@pytest.mark.parametrize(("flags", "stays"), [(RUNNING, False), (RUNNING | wire.LEASED, True)])
def test_forgetting_a_member_releases_its_claims_but_not_its_leases(flags, stays):
    counter = with_a_failed_runner(flags=flags)
    counter.forget("b")
    assert bool(counter.tables.claimants) is stays


def test_a_host_is_awaited_until_all_of_its_members_are_forgotten():
    counter = Counter("b", ["a", "a2"])
    counter.remove("a", "a2")
    counter.forget("a")
    assert counter.hosts.wait().members == ("a2",)
    counter.forget("a2")
    assert counter.side is Side.MAJORITY


# -- reports ------------------------------------------------------------------------------


def test_peers_hear_of_a_wait_only_once_the_silence_has_lasted():
    counter = Counter("d", "abce")
    counter.remove(*"abc")
    assert counter.report("e") is None
    counter.run_for(10)
    assert counter.report("e") == report(LIMIT - 10, *"abc")


@pytest.mark.parametrize(("is_asked", "named"), [(False, "abc"), (True, "abce")])
def test_an_isolated_member_does_not_name_a_peer_that_responds(is_asked, named):
    counter = Counter("d", "abce")
    counter.suspect(*"abc")
    counter.run_for(10)
    counter.give_entry("e", RUNNING)
    if is_asked:
        counter.tables.peers["e"].link.asked_at = counter.now
    counter.show(is_isolated=True)
    assert counter.hosts.wait().members == tuple(named)


def told(seconds=100):
    counter = Counter("e", "d", age=0)
    counter.hear("d", report(seconds, "a", "a2", "b"))
    return counter


def test_a_new_member_shares_names_and_passes_on_a_wait_until_it_ends():
    counter = told()
    assert counter.hosts.wait() == Wait(("a", "b"), ("a", "a2", "b"), 100)
    counter.run_for(99)
    assert counter.report("d") == report(1, "a", "a2", "b")
    counter.run_for(1)
    assert counter.side is Side.MAJORITY


def test_no_report_prolongs_a_wait():
    counter = told(10**6)
    counter.run_for(50)
    counter.hear("d", report(LIMIT, "a"))
    assert counter.hosts.wait().until == LIMIT


def test_a_told_wait_ends_when_one_of_its_hosts_responds():
    counter = told()
    counter.join("b")
    assert counter.side is Side.MAJORITY


@pytest.mark.parametrize("mover", ["a", "e"], ids=["peer", "itself"])
def test_nobody_waits_at_the_previous_address_of_a_member_that_responds(mover):
    counter = Counter("e", "ad", age=0)
    counter.suspect("a")
    counter.move("e", "x")
    counter.hear("d", report(100, mover))
    counter.members["a"] = member("a")
    counter.move("a", "y")
    assert counter.side is Side.MAJORITY
    counter.hear("d", report(100, mover))
    assert counter.side is Side.MAJORITY
    assert not counter.hosts._reported


def test_a_member_that_is_silent_at_another_address_is_still_awaited():
    counter = Counter("e", "ad", age=0)
    counter.move("a", "x")
    counter.suspect("a")
    counter.hear("d", report(100, "a"))
    assert counter.side is Side.TOLD


def test_a_namesake_on_another_host_does_not_end_the_wait_for_the_others():
    counter = told()
    counter.members["a"] = member("a")
    counter.move("a", "x")
    assert counter.hosts.wait() == Wait(("a", "b"), ("a2", "b"), 100)


@pytest.mark.parametrize("host", ["f", "x"], ids=["responds", "has moved"])
def test_a_mistaken_report_does_not_end_the_wait_of_another(host):
    counter = told()
    counter.join("f", "g")
    counter.move("f", host)
    counter.hear("g", report(100, "f"))
    assert counter.hosts.wait() == Wait(("a", "b"), ("a", "a2", "b"), 100)


def test_a_told_wait_ends_for_good_when_its_members_are_forgotten():
    counter = told()
    for name in ("a", "a2", "b"):
        assert counter.side is Side.TOLD
        counter.forget(name)
    assert counter.hear("d", report(100, "a", "a2", "b"))
    assert counter.side is Side.MAJORITY
    assert counter.report("d") == report(0, "a", "a2", "b")


def test_the_other_side_ends_a_wait_for_hosts_that_have_gone_during_the_split():
    small, large = Counter("c", "ab"), Counter("d", "e")
    small.remove(*"ab")
    small.run_for(60)
    small.join(*"de")
    large.join("c")
    wait = small.report("d")
    assert large.hear("c", wait)
    assert not large.hear("c", wait), "the two would exchange messages without a pause"
    small.hear("d", large.report("c"))
    assert small.side is large.side is Side.MAJORITY
    large.hear("c", small.report("d"))
    assert large.report("c") is None


def test_a_member_that_has_yet_to_notice_a_split_does_not_end_the_wait():
    counter = Counter("e", "abcd")
    assert not counter.hear("d", report(100, *"abc"))
    assert counter.report("d") is None


def test_a_member_that_has_just_been_outvoted_does_not_end_a_peers_wait():
    counter = Counter("a", "bc")
    counter.remove(*"bc")
    counter.run_for(60)
    counter.join("c")
    counter.run_for(0.1)
    assert not counter.hear("c", report(100, "b"))
    assert counter.side is Side.TOLD


# -- closed ports -------------------------------------------------------------------------


def refuse_a_stream(*, has_responded):
    world = Served("ab")
    world.routes["b"] = set()
    world["a"].offer(PLAIN, world.now)
    requests = world.run_for(1)
    if has_responded:
        world.respond(requests[0])
    error = PeerUnreachableError("refused")
    error.failure = DialFailure.REFUSED
    next(request for request in requests if request.route == STREAM).answered(error)
    return world, world["a"].tables.peers["b"].link


def test_a_refused_stream_shows_a_closed_port_until_the_peer_sends_something():
    world, link = refuse_a_stream(has_responded=False)
    assert link.is_closed
    world.ask("b")
    assert not link.is_closed


def test_a_refused_stream_shows_nothing_of_a_peer_that_responds_to_datagrams():
    _, link = refuse_a_stream(has_responded=True)
    assert not link.is_closed


# -- what confirm asks ----------------------------------------------------------------------------


def outnumbering(counter):
    """Return the members that keep a side from confirming."""
    wait = counter.hosts.outnumbered(counter.now)
    return "" if wait is None else "".join(wait.members)


@pytest.mark.parametrize(
    ("others", "silent", "awaited"),
    [
        ("ab", "a", ""),
        ("ab", "ab", "ab"),
        ("a", "a", ""),
        ("abd", "ab", ""),
        ("abde", "abd", "abd"),
    ],
)
@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_a_side_is_outnumbered_only_with_under_half_of_the_hosts(others, silent, awaited, silence):
    counter = Counter("c", others)
    silence(counter, *silent)
    assert outnumbering(counter) == awaited


def test_a_failure_counts_before_the_next_decision():
    counter = Counter("c", "ab")
    counter.board.set_members([member("c")], lambda _: False, counter.now, is_isolated=False)
    wait = counter.hosts.outnumbered(counter.now)
    assert wait == Wait(("a", "b"), ("a", "b"), counter.now + LIMIT)


@pytest.mark.parametrize(
    "end",
    [lambda c: c.run_for(2), lambda c: c.forget("a"), lambda c: c.join("a"), lambda c: c.join("x")],
    ids=["limit", "forget", "return", "new host"],
)
@pytest.mark.parametrize("silence", [Counter.suspect, Counter.remove])
def test_a_side_stays_outnumbered_until_something_ends_that(end, silence):
    counter = Counter("c", "ab")
    counter.remove("a")
    silence(counter, "b")
    counter.run_for(LIMIT - 1)
    assert outnumbering(counter) == "ab"
    end(counter)
    assert not outnumbering(counter)


@pytest.mark.parametrize(("absent", "awaited"), [("ab", ""), ("abc", "abc")])
def test_a_newcomer_counts_the_hosts_that_it_is_told_of(absent, awaited):
    counter = Counter("z", "d", age=0)
    counter.hear("d", report(100, *absent))
    counter.run_for(99)
    assert outnumbering(counter) == awaited
    counter.run_for(1)
    assert not outnumbering(counter)


@pytest.mark.parametrize(("listed_for", "awaited"), [(1, "abc"), (STABLE, "")])
def test_a_report_outlasts_a_host_that_is_listed_only_briefly(listed_for, awaited):
    counter = Counter("z", "ad", age=0)
    counter.hear("d", report(100, *"abc"))
    counter.run_for(listed_for)
    assert not outnumbering(counter)
    counter.remove("a")
    assert outnumbering(counter) == awaited


def test_an_outnumbered_member_vouches_for_a_newcomer_once_that_has_the_report():
    counter = Counter("d", "abc")
    counter.join("d2")
    assert not counter.hosts.has_yet_to_tell("d2", counter.now)
    counter.suspect(*"abc")
    counter.join("z")
    assert counter.hosts.has_yet_to_tell("d2", counter.now)
    for name in ("d2", "z"):
        counter.tables.peers[name].session.theirs = 1
    assert not counter.hosts.has_yet_to_tell("d2", counter.now)
    assert counter.hosts.has_yet_to_tell("z", counter.now), "no message has a report yet"
    counter.run_for(LEASE)
    assert not counter.hosts.has_yet_to_tell("z", counter.now)


def test_the_start_of_a_wait_is_told_to_all_peers_once():
    counter = Counter("d", "abce")
    counter.remove(*"abc")
    counter.board.stalls.take_polled()
    counter.run_for(LEASE)
    assert list(counter.board.stalls.take_polled()) == [counter.tables.peers["e"]]
    counter.run_for(LEASE)
    assert not counter.board.stalls.take_polled()


MANY = [chr(0x100 + number) for number in range(64)]


@pytest.mark.parametrize(("suspects", "asks"), [(2, False), (4, True)])
def test_a_member_without_jobs_asks_all_peers_only_if_many_are_in_doubt(suspects, asks):
    counter = Counter("a", MANY)
    counter.suspect(*MANY[:suspects])
    assert bool(counter.board.stalls.take_polled()) is asks


def try_update(counter, name, state):
    changed = attrs.evolve(member(name), state=state)
    if changed.is_active:
        counter.members[name] = changed
    else:
        del counter.members[name]
    return counter.board.try_update_member(changed, member("a"), counter.now)


@pytest.mark.parametrize(
    ("state", "awaited"),
    [(MemberState.FAILED, "bcd"), (MemberState.SUSPECT, "bcd"), (MemberState.LEFT, "cd")],
)
def test_a_change_without_a_count_is_part_of_the_next_one(state, awaited):
    counter = Counter("a", [*"bcd", *MANY])
    assert try_update(counter, "b", state)
    counter.remove(*MANY, have_ended=True)
    counter.remove(*"cd")
    assert outnumbering(counter) == awaited


@pytest.mark.parametrize(("age", "side"), [(1, Side.OUTVOTED), (STABLE, Side.MAJORITY)])
def test_a_host_that_joins_without_a_count_gets_its_vote_in_time(age, side):
    counter = Counter("c", "b")
    assert try_update(counter, "d", MemberState.ALIVE)
    counter.now += age
    counter.suspect("b")
    assert counter.side is side


def test_a_count_is_spared_only_while_few_hosts_are_in_doubt_and_no_job_exists():
    counter = Counter("a", MANY)
    spared = [try_update(counter, name, MemberState.SUSPECT) for name in MANY[:5]]
    assert spared == [True, True, True, True, False]

    counter = Counter("a", "bc")
    assert not try_update(counter, "b", MemberState.SUSPECT)
    assert try_update(counter, "d", MemberState.ALIVE)
    counter.board.offer(PLAIN, counter.now)
    assert not try_update(counter, "e", MemberState.ALIVE)
