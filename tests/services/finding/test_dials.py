"""Which processes a search dials, and what the place remembers of it."""

import math

import pytest

from tests.clocks import START
from tests.services.finding.table import (
    CLOSED,
    ELSEWHERE,
    FIRST,
    HERE,
    LOOPBACK,
    SECOND,
    SEED,
    SIGNPOST,
    THIRD,
    TIMEOUT,
    WRONG_CLUSTER,
    WRONG_KEY,
    beacon_of,
    knowing,
)
from trio_gossip import Address, JoinResult
from trio_gossip._model.seeds import member_ports
from trio_gossip.codec._beacon import Kinship
from trio_gossip.services._finding.place import REDIAL_SECONDS, Place
from trio_gossip.services._finding.search import (
    DIALS_MAX,
    STRANGER_DIAL_SECONDS,
    Search,
    SearchStep,
)
from trio_gossip.services._finding.survey import SurveyPlan

READY = beacon_of("a")
STARTING = beacon_of("a", established_ms=0)
OWN = beacon_of("me")
SILENT = None


def search_of(beacons, *, place=None, peers=None, is_join=True, **options):
    """Return a search whose survey has found these open ports, each with its response."""
    plan = SurveyPlan(signposts=[SIGNPOST], member_ports=member_ports(), known_open=beacons)
    search = Search(place or Place(SEED), peers or knowing(), plan, is_join=is_join, **options)
    for port, beacon in beacons.items():
        if beacon is not SILENT:
            search.survey.on_beacon(port, beacon, START)
    return search


def end_dial(search, port, error=None, now=START):
    result = JoinResult(SEED, error=error) if error else JoinResult(SEED, Address(SEED, port), 1)
    search.on_dial(port, result, now)


def dial_all(search, error=None, now=START):
    """End each dial of a search in the same way, and return the dialled ports."""
    dialled = []
    while ports := search.advance(now):
        dialled += ports
        for port in ports:
            end_dial(search, port, error, now)
    assert search.step is SearchStep.DONE
    return dialled


def refusing_place():
    place = Place(SEED)
    place.record_failure(FIRST, READY, WRONG_KEY, START, is_named=True)
    return place


# -- processes that have responded ------------------------------------------------------


@pytest.mark.parametrize("is_isolated", [False, True])
def test_a_known_member_at_another_address_is_dialled_only_once(is_isolated):
    peers, place = knowing(a=ELSEWHERE), Place(SEED)
    peers.table.is_isolated = is_isolated
    searches = (search_of({FIRST: READY}, place=place, peers=peers, is_join=False) for _ in "123")
    assert [dial_all(search) for search in searches] == [[FIRST], [], []]


@pytest.mark.parametrize("mover", ["a", "me"])
def test_a_member_at_another_address_is_dialled_again_after_a_move(mover):
    peers = knowing(a=ELSEWHERE)
    dial_all(search_of({FIRST: READY}, peers=peers))
    peers.update(peers.table.put(mover, "10.0.0.9"))
    assert dial_all(search_of({FIRST: READY}, peers=peers, is_join=False)) == [FIRST]


def test_the_failed_dials_of_a_member_that_may_have_moved_become_rare():
    peers, place = knowing(a=ELSEWHERE), Place(SEED)
    peers.table.is_isolated = True
    seconds = []
    for second in range(30):
        search = search_of({FIRST: READY}, place=place, peers=peers, is_join=False)
        seconds += [second for _ in dial_all(search, TIMEOUT, START + second)]
    assert seconds == [0, 1, 3, 7, 15, 23]


@pytest.mark.parametrize(("host", "is_further"), [(SEED, False), (HERE, False), (ELSEWHERE, True)])
def test_a_round_dials_no_member_at_its_own_address_or_behind_a_load_balancer(host, is_further):
    search = search_of({FIRST: READY}, peers=knowing(a=host), is_join=False, is_further=is_further)
    assert dial_all(search) == []


@pytest.mark.parametrize(
    ("is_join", "now", "dialled"),
    [(False, START, []), (False, START + REDIAL_SECONDS, [FIRST]), (True, START, [FIRST])],
)
def test_the_pause_after_a_failed_dial_holds_back_a_round_but_not_a_join(is_join, now, dialled):
    search = search_of({FIRST: READY}, place=refusing_place(), is_join=is_join)
    assert dial_all(search, now=now) == dialled


@pytest.mark.parametrize(("is_join", "dialled"), [(True, [FIRST]), (False, [])])
def test_a_join_exchanges_tables_with_one_known_member_and_a_round_with_none(is_join, dialled):
    beacons = {FIRST: beacon_of("a"), SECOND: beacon_of("b")}
    assert dial_all(search_of(beacons, peers=knowing(a=SEED, b=SEED), is_join=is_join)) == dialled


def test_after_too_many_failures_the_other_processes_are_left_to_the_next_round():
    ports = member_ports()[: DIALS_MAX + 1]
    place = Place(SEED)
    search = search_of({port: beacon_of(str(port)) for port in ports}, place=place)
    assert dial_all(search, TIMEOUT) == ports[:DIALS_MAX]
    assert place.pending == ports


@pytest.mark.parametrize(
    ("cluster_id", "kinship", "dialled"),
    [
        (bytes(4), Kinship.COMPATIBLE, [FIRST]),
        (bytes(4), Kinship.SAME, [FIRST, SECOND]),
        (b"shop", Kinship.COMPATIBLE, [FIRST, SECOND]),
    ],
)
def test_all_neighbours_are_joined_unless_that_could_adopt_two_names(cluster_id, kinship, dialled):
    beacons = {port: beacon_of(str(port), kinship=kinship) for port in (FIRST, SECOND)}
    search = search_of(beacons, place=Place(LOOPBACK, is_seed=False), peers=knowing(cluster_id))
    assert dial_all(search) == dialled


def test_a_starting_member_is_held_back_while_it_dials_a_ready_one():
    place = Place(SEED)
    search = search_of({FIRST: READY}, place=place)
    assert search.advance(START) == [FIRST]
    assert place.refusals[FIRST].outranks(None, START)


@pytest.mark.parametrize(
    ("name", "seconds", "until"),
    [("a", 30, START + 31.0), ("a", 0, -math.inf), ("unknown", 30, -math.inf)],
)
def test_only_a_known_member_that_waits_passes_a_wait_on(name, seconds, until):
    place = Place(SEED)
    beacon = beacon_of(name, established_ms=0, wait_seconds=seconds)
    dial_all(search_of({FIRST: beacon}, place=place, peers=knowing(a=SEED)), now=START + 1.0)
    assert place.wait_until == until


# -- silent processes -------------------------------------------------------------------


@pytest.mark.parametrize(("beacon", "dialled"), [(READY, [FIRST]), (STARTING, [FIRST, SECOND])])
def test_only_an_established_member_accounts_for_the_silent_ports_of_its_host(beacon, dialled):
    assert dial_all(search_of({FIRST: beacon, SECOND: SILENT})) == dialled


def test_a_port_that_stays_silent_beside_an_established_member_is_dialled_the_next_time():
    place = Place(SEED)
    peers = knowing()
    peers.update(peers.table.put("a", SEED))
    beacons = {FIRST: READY, SECOND: SILENT}
    assert dial_all(search_of(beacons, place=place, peers=peers, is_join=False)) == []
    assert dial_all(search_of(beacons, place=place, peers=peers, is_join=False)) == [SECOND]


@pytest.mark.parametrize(
    ("is_join", "others", "dialled"),
    [(True, {}, [SECOND]), (True, {FIRST: STARTING}, [FIRST]), (False, {}, [])],
)
def test_a_known_silent_member_is_dialled_only_if_a_join_needs_a_result(is_join, others, dialled):
    search = search_of({SECOND: SILENT} | others, peers=knowing(old=SEED), is_join=is_join)
    assert dial_all(search) == dialled


def test_silent_processes_are_waited_for_until_one_is_joined():
    search = search_of(dict.fromkeys([FIRST, SECOND, THIRD], SILENT))
    assert search.advance(START) == [FIRST, SECOND, THIRD]
    end_dial(search, FIRST, TIMEOUT)
    search.advance(START)
    assert search.step is not SearchStep.DONE
    end_dial(search, SECOND)
    search.advance(START)
    assert search.step is SearchStep.DONE


@pytest.mark.parametrize(
    ("signpost", "gives_up"), [("closed", True), ("names it", False), ("unreachable", False)]
)
def test_a_join_gives_up_early_only_on_a_paused_process_of_another_application(signpost, gives_up):
    search = search_of({FIRST: SILENT})
    if signpost == "closed":
        search.survey.on_connect(SIGNPOST, CLOSED)
    elif signpost == "names it":
        search.survey.on_connect(SIGNPOST, None)
        search.survey.on_signpost(SIGNPOST, FIRST)
    assert search.advance(START) == [FIRST]
    search.advance(START + STRANGER_DIAL_SECONDS)
    assert (search.step is SearchStep.DONE) is gives_up


@pytest.mark.parametrize(
    ("error", "is_unsure"), [(WRONG_KEY, True), (TIMEOUT, False), (None, False)]
)
def test_only_a_rejection_calls_for_a_second_look_before_the_member_is_ready(error, is_unsure):
    place = Place(SEED)
    dial_all(search_of({FIRST: SILENT}, place=place), error)
    assert place.is_unsure is is_unsure


def test_another_cluster_on_the_host_is_not_the_error_of_the_join():
    search = search_of({FIRST: SILENT})
    dial_all(search, WRONG_CLUSTER)
    assert "no member of this cluster responds" in str(search.result(str).error)


# -- seeds that lead to the own host ----------------------------------------------------


def test_a_member_does_not_dial_itself_if_another_process_responds():
    assert dial_all(search_of({FIRST: OWN, SECOND: READY})) == [SECOND]


def test_a_member_that_fails_to_dial_itself_is_not_refused():
    place = Place(SEED)
    assert dial_all(search_of({FIRST: OWN}, place=place), TIMEOUT) == [FIRST]
    assert not place.refusals


def test_a_late_result_of_a_silent_process_does_not_cut_off_a_members_dial_of_itself():
    search = search_of({FIRST: OWN, SECOND: SILENT})
    search.survey.on_connect(SIGNPOST, CLOSED)
    assert search.advance(START) == [SECOND]
    now = search.deadline
    assert search.advance(now) == [FIRST]
    end_dial(search, SECOND, now=now)
    search.advance(now)
    assert search.step is not SearchStep.DONE


@pytest.mark.parametrize(("host", "is_refused"), [(HERE, True), (ELSEWHERE, False)])
def test_a_neighbour_behind_a_virtual_address_does_not_end_the_refusal_there(host, is_refused):
    place = refusing_place()
    beacons = {FIRST: beacon_of("b", established_ms=0)}
    dial_all(search_of(beacons, place=place, peers=knowing(b=host)))
    assert bool(place.refusals) is is_refused


@pytest.mark.parametrize(
    ("searched", "beacons", "member_host", "has_led_home"),
    [
        (SEED, {FIRST: READY}, HERE, True),
        (SEED, {FIRST: READY}, SEED, False),
        (HERE, {FIRST: READY}, HERE, False),
        (SEED, {}, HERE, False),
    ],
)
def test_an_address_is_taken_for_virtual_only_if_it_is_foreign_and_has_led_to_a_neighbour(
    searched, beacons, member_host, has_led_home
):
    search = search_of(beacons, place=Place(searched), peers=knowing(a=member_host))
    dial_all(search)
    assert search.has_led_home is has_led_home


@pytest.mark.parametrize(("is_further", "pending"), [(False, [FIRST, SECOND]), (True, [FIRST])])
def test_a_further_search_leaves_only_a_refusal_to_follow_up_on(is_further, pending):
    place = Place(SEED)
    beacons = {FIRST: READY, SECOND: SILENT}
    dial_all(search_of(beacons, place=place, is_join=False, is_further=is_further), TIMEOUT)
    assert place.pending == pending
