"""What a member's finder does with joins, membership events and its host's other users."""

import pytest
import trio.testing

from tests.clocks import START
from tests.runtime.finding.stubs import StubLocator, start_with
from tests.runtime.scripted_cluster import FarEnd, ScriptedCluster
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
from trio_gossip import Address, Evidence, MemberLeft, MemberReaped
from trio_gossip._model.failures import RefusalReason
from trio_gossip._runtime.driver import REMARK_SECONDS
from trio_gossip._runtime.finding.finder import Finder
from trio_gossip._runtime.join import Joiner
from trio_gossip._runtime.readiness import Hold
from trio_gossip.codec._beacon import token_of
from trio_gossip.codec.messages import Refusal
from trio_gossip.services._finding.finding import ROUND_SECONDS
from trio_gossip.services._finding.silence import GRACE_SECONDS, VACANT_SECONDS


@pytest.fixture
def locator():
    return StubLocator()


@pytest.fixture
async def me(nursery, locator):
    """Provide a member whose finder has the seed ``SEED``, until a dial resets the seeds."""
    me, finder = await start_with(nursery, locator)
    finder.finding.set_seeds({SEED: [Address(SEED, 0)]}, START)
    return me


@pytest.fixture
def finder(me):
    return me.feature(Finder)


def due_hosts(finder):
    return [place.host for place in finder.finding.due(trio.current_time(), is_established=True)]


async def end_only_the_finder(me):
    """The finder's nursery can close a step before the driver knows of the stop."""
    me.feature(Joiner).end()
    await trio.testing.wait_all_tasks_blocked()


@pytest.mark.parametrize("is_read", [False, True])
async def test_the_finder_receives_datagrams_only_if_nothing_else_does(
    nursery, autojump_clock, is_read
):
    await start_with(nursery, locator := StubLocator(is_read=is_read))
    await trio.testing.wait_all_tasks_blocked()
    assert locator.is_serving is not is_read


@pytest.mark.parametrize("ended", [None, "driver", "finder"])
async def test_only_a_running_member_takes_over_a_neighbours_signpost(
    autojump_clock, me, finder, locator, ended
):
    me.add("a", host=HERE, port=SECOND).leave()
    if ended == "finder":
        await end_only_the_finder(me)
    me.driver.stopped = ended == "driver"
    locator.listened.clear()
    finder.member_changed(MemberLeft(me.engine.member("a")))
    assert bool(locator.listened) == (ended is None)


@pytest.mark.parametrize(("port", "due"), [(FIRST, []), (40000, [LOOPBACK])])
async def test_a_member_that_no_newcomer_can_find_keeps_searching_its_host(
    nursery, autojump_clock, port, due
):
    _, finder = await start_with(nursery, StubLocator(), port=port)
    await finder.search_own_host()
    assert due_hosts(finder) == due


@pytest.mark.parametrize(("error", "pending"), [(WRONG_KEY, [FIRST]), (TIMEOUT, []), (None, [])])
async def test_a_seed_with_a_port_is_followed_up_only_after_a_rejection(
    autojump_clock, finder, error, pending
):
    finder.record_dial(Address(SEED, FIRST), error)
    assert finder.finding.place(SEED, FIRST).pending == pending


async def test_a_member_without_beacons_dials_a_refusing_seed_until_it_is_admitted(
    nursery, autojump_clock
):
    me = await ScriptedCluster.start(nursery)
    me.add("a", host=SEED)
    finder = me.feature(Finder)
    async with finder.joining():
        finder.record_dial(Address(SEED, FIRST), WRONG_KEY)
        assert due_hosts(finder) == [SEED]
    await trio.sleep(2 * ROUND_SECONDS)
    assert due_hosts(finder) == []


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_round_reports_a_refusal_unless_the_member_has_left_meanwhile(
    autojump_clock, me, locator, has_left
):
    locator.beacons[FIRST] = beacon_of("a")
    stream, _ = await me.network.transport(SEED, FIRST).accept_stream()
    if has_left:
        await me.cluster.leave()
    await FarEnd(stream, None).send(Refusal(RefusalReason.NOT_ADMITTED, "not welcome"))
    assert (Hold.REFUSED in me.features.readiness) is not has_left


async def test_a_refused_join_that_outlives_the_finder_starts_no_search(autojump_clock, me, finder):
    async with finder.joining():
        await end_only_the_finder(me)
        finder.record_dial(Address(SEED, FIRST), WRONG_KEY)
    assert finder.finding.doubts(is_established=False)


# -- reports ----------------------------------------------------------------------------


def lose(me, peer, evidence):
    """Let a peer fail with the evidence of two neighbours, or leave if there is none."""
    if evidence is None:
        peer.leave()
        return
    witnesses = [me.add(f"witness-{port}", host=HERE, port=port) for port in (8001, 8002)]
    for witness in witnesses:
        peer.suspect(witness.name, evidence)
    peer.fail()
    for witness in witnesses:  # a neighbour would account for a seed on this host
        witness.leave()


@pytest.mark.parametrize(
    ("evidence", "silent"), [(None, []), (Evidence.REFUSED, []), (Evidence.SILENT, [SEED])]
)
async def test_the_last_other_host_is_reported_unless_its_member_is_known_to_have_ended(
    autojump_clock, me, finder, evidence, silent
):
    lose(me, me.add("a", host=SEED), evidence)
    assert finder.finding.silence.silent(START + GRACE_SECONDS) == silent


@pytest.mark.parametrize(
    ("evidence", "port", "is_reported"),
    [
        (None, 9000, False),
        (Evidence.REFUSED, 9000, False),
        (Evidence.SILENT, 9000, True),
        (None, 9001, True),
    ],
)
async def test_a_seed_on_this_host_is_reported_unless_its_own_member_is_known_to_have_ended(
    autojump_clock, me, finder, evidence, port, is_reported
):
    finder.finding.set_seeds({"seed": [Address(HERE, 9000)]}, START)
    lose(me, me.add("a", host=HERE, port=port), evidence)
    finder.member_changed(MemberReaped(me.engine.member("a")))
    assert bool(finder.finding.silence.silent(START + GRACE_SECONDS)) == is_reported


async def test_a_new_neighbour_does_not_put_off_the_report_of_a_silent_seed(
    autojump_clock, me, finder
):
    await trio.sleep(GRACE_SECONDS)
    me.add("a", host=HERE, port=SECOND)
    assert finder.finding.silence.silent(START + GRACE_SECONDS) == [SEED]


@pytest.mark.parametrize(("responds", "vacant"), [(True, []), (False, [SEED])])
async def test_a_seed_is_not_vacant_if_a_member_with_another_address_responds_there(
    autojump_clock, me, finder, locator, responds, vacant
):
    a = me.add("a", host=ELSEWHERE)
    if responds:
        locator.beacons[FIRST] = beacon_of("a", token=token_of("a", a.member.life))
    await trio.sleep(ROUND_SECONDS)
    assert [seed for seed, _ in finder.finding.silence.overdue(START + VACANT_SECONDS)] == vacant


@pytest.mark.parametrize(
    ("is_automatic", "is_protected", "warnings"),
    [(True, False, 1), (True, True, 0), (False, False, 0)],
)
async def test_another_users_process_is_reported_once_if_it_was_joined_unasked_and_without_keys(
    nursery, autojump_clock, is_automatic, is_protected, warnings
):
    me, finder = await start_with(nursery, StubLocator(), protected=is_protected)
    me.add("a", host=HERE, port=SECOND)
    if is_automatic:
        await finder.search_own_host()
    await trio.sleep(REMARK_SECONDS + 2 * ROUND_SECONDS)  # the log would hide an earlier repeat
    assert sum("the user alice" in text for text in me.warnings) == warnings
