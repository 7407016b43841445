"""What a member's finder does with joins, membership events and its host's other users."""

from types import SimpleNamespace

import pytest
import trio

from tests.clocks import START
from tests.runtime.finding.stubs import StubLocator, stub_host
from tests.services.finding.table import (
    ELSEWHERE,
    FIRST,
    HERE,
    LOOPBACK,
    SECOND,
    SEED,
    TIMEOUT,
    WRONG_KEY,
    beacon_of,
)
from trio_gossip import (
    Address,
    Evidence,
    JoinResult,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberState,
)
from trio_gossip._runtime.finding.finder import Finder
from trio_gossip._runtime.readiness import Hold, Readiness
from trio_gossip.services._finding.finding import ROUND_SECONDS
from trio_gossip.services._finding.silence import GRACE_SECONDS, VACANT_SECONDS


@pytest.fixture
def host():
    return stub_host(StubLocator())


def finder_of(host, *seeds):
    """Return a finder whose dials all succeed."""

    async def visit(address):
        await trio.lowlevel.checkpoint()
        return JoinResult(address.host, address, 1)

    draining = SimpleNamespace(is_over=False, wake=lambda: None)
    server = SimpleNamespace(add=lambda *_: None)
    finder = Finder(host, Readiness(host), draining, client=None, server=server, visit=visit)
    finder.finding.set_seeds({seed: [Address(seed, 0)] for seed in seeds}, trio.current_time())
    return finder


async def run_some_rounds(finder):
    with trio.move_on_after(2 * ROUND_SECONDS):
        await finder.run()


def due_hosts(finder):
    return [place.host for place in finder.finding.due(trio.current_time(), is_established=True)]


@pytest.mark.parametrize("is_read", [False, True])
async def test_the_finder_receives_datagrams_only_if_nothing_else_does(autojump_clock, is_read):
    locator = StubLocator(is_read=is_read)
    await run_some_rounds(finder_of(stub_host(locator)))
    assert locator.is_serving is not is_read


async def test_a_member_whose_driver_has_stopped_takes_no_signpost(autojump_clock, host):
    host.stopped = True
    await run_some_rounds(finder_of(host))
    assert host.transport.locator.listened == []


async def test_a_finder_that_has_ended_does_not_take_over_a_neighbours_signpost(
    autojump_clock, host
):
    finder = finder_of(host)
    await run_some_rounds(finder)
    finder.member_changed(MemberLeft(host.engine.put("a", HERE, SECOND, MemberState.LEFT)))
    assert len(host.transport.locator.listened) == 1


@pytest.mark.parametrize(("port", "due"), [(FIRST, []), (40000, [LOOPBACK])])
async def test_a_member_that_no_newcomer_can_find_keeps_searching_its_host(
    autojump_clock, port, due
):
    finder = finder_of(stub_host(StubLocator(), port=port))
    await finder.search_own_host()
    assert due_hosts(finder) == due


@pytest.mark.parametrize(("error", "pending"), [(WRONG_KEY, [FIRST]), (TIMEOUT, []), (None, [])])
async def test_a_seed_with_a_port_is_followed_up_only_after_a_rejection(
    autojump_clock, host, error, pending
):
    finder = finder_of(host)
    finder.record_dial(Address(SEED, FIRST), error)
    assert finder.finding.place(SEED, FIRST).pending == pending


async def test_a_member_without_beacons_dials_a_refusing_seed_until_it_is_admitted(autojump_clock):
    finder = finder_of(stub_host(locator=None))
    finder.record_dial(Address(SEED, FIRST), WRONG_KEY)
    assert due_hosts(finder) == [SEED]
    await run_some_rounds(finder)
    assert due_hosts(finder) == []


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_round_reports_a_refusal_unless_the_member_has_left_meanwhile(
    autojump_clock, host, has_left
):
    async def visit(address):
        await trio.lowlevel.checkpoint()
        draining.is_over = has_left
        return JoinResult(address.host, error=WRONG_KEY)

    draining = SimpleNamespace(is_over=False, wake=lambda: None)
    server = SimpleNamespace(add=lambda *_: None)
    readiness = Readiness(host)
    finder = Finder(host, readiness, draining, client=None, server=server, visit=visit)
    finder.finding.set_seeds({SEED: [Address(SEED, 0)]}, START)
    host.transport.locator.beacons = {FIRST: beacon_of("a")}
    await run_some_rounds(finder)
    assert (Hold.REFUSED in readiness) is not has_left


# -- reports ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("event_type", "state", "evidence", "silent"),
    [
        (MemberLeft, MemberState.LEFT, None, []),
        (MemberFailed, MemberState.FAILED, Evidence.REFUSED, []),
        (MemberFailed, MemberState.FAILED, Evidence.SILENT, [SEED]),
    ],
)
async def test_the_last_other_host_is_reported_unless_its_member_is_known_to_have_ended(
    autojump_clock, host, event_type, state, evidence, silent
):
    finder = finder_of(host, SEED)
    finder.member_changed(MemberJoined(host.engine.put("a", SEED)))
    finder.member_changed(event_type(host.engine.put("a", SEED, state=state), evidence=evidence))
    assert finder.finding.silence.silent(START + GRACE_SECONDS) == silent


@pytest.mark.parametrize(
    ("event_type", "evidence", "port", "is_reported"),
    [
        (MemberLeft, None, 9000, False),
        (MemberFailed, Evidence.REFUSED, 9000, False),
        (MemberFailed, Evidence.SILENT, 9000, True),
        (MemberLeft, None, 9001, True),
    ],
)
async def test_a_seed_on_this_host_is_reported_unless_its_own_member_is_known_to_have_ended(
    autojump_clock, host, event_type, evidence, port, is_reported
):
    finder = finder_of(host, SEED)
    finder.finding.set_seeds({"seed": [Address(HERE, 9000)]}, START)
    finder.member_changed(MemberJoined(host.engine.put("a", HERE, port)))
    gone = host.engine.put("a", HERE, port, state=MemberState.LEFT)
    finder.member_changed(event_type(gone, evidence=evidence))
    finder.member_changed(MemberReaped(gone))
    assert bool(finder.finding.silence.silent(START + GRACE_SECONDS)) == is_reported


async def test_a_new_neighbour_does_not_put_off_the_report_of_a_silent_seed(autojump_clock, host):
    finder = finder_of(host, SEED)
    autojump_clock.jump(GRACE_SECONDS)
    finder.member_changed(MemberJoined(host.engine.put("a", HERE, SECOND)))
    assert finder.finding.silence.silent(START + GRACE_SECONDS) == [SEED]


@pytest.mark.parametrize(("beacons", "vacant"), [({FIRST: beacon_of("a")}, []), ({}, [SEED])])
async def test_a_seed_is_not_vacant_if_a_member_with_another_address_responds_there(
    autojump_clock, host, beacons, vacant
):
    finder = finder_of(host, SEED)
    finder.member_changed(MemberJoined(host.engine.put("a", ELSEWHERE)))
    host.transport.locator.beacons = beacons
    await finder.search_host(SEED)
    assert [seed for seed, _ in finder.finding.silence.overdue(START + VACANT_SECONDS)] == vacant


@pytest.mark.parametrize(
    ("is_automatic", "is_protected", "warnings"),
    [(True, False, 1), (True, True, 0), (False, False, 0)],
)
async def test_another_users_process_is_reported_once_if_it_was_joined_unasked_and_without_keys(
    autojump_clock, is_automatic, is_protected, warnings
):
    host = stub_host(StubLocator(), is_protected=is_protected)
    host.engine.put("a", HERE, SECOND)
    finder = finder_of(host)
    if is_automatic:
        await finder.search_own_host()
    await run_some_rounds(finder)
    assert len(host.remarks) == warnings


async def test_a_refused_join_that_outlives_the_finder_starts_no_search(autojump_clock, host):
    """The finder's nursery can close a step before the driver knows of the stop."""
    finder = finder_of(host, SEED)
    async with finder.joining():
        await run_some_rounds(finder)
        finder.record_dial(Address(SEED, FIRST), WRONG_KEY)
    assert finder.finding.doubts(is_established=False)
