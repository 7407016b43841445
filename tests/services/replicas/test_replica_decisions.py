"""The choice of a peer, and the schedule of a replica's exchanges."""

from random import Random

import attrs
import pytest

from tests.clocks import START
from trio_gossip.services._replicas.repairs import (
    GATHER_SECONDS,
    RETRY_SECONDS_MAX,
    UNREACHED_MAX,
    DueExchange,
    Repairs,
)
from trio_gossip.services._replicas.search import Goal, NoStatus, Search, waves
from trio_gossip.services._replicas.wire import Status, Verb

PEERS = ["a", "b", "c"]
REPAIR = DueExchange(PEERS, Goal.FIRST_HOLDER, Verb.REPAIR)
PERIODIC = DueExchange(PEERS, Goal.ANY_HOLDER, Verb.PUSH)


@pytest.fixture
def repairs():
    return Repairs(1000, Random(0), START)


@pytest.mark.parametrize(
    ("goal", "status", "found"),
    [
        (Goal.ANY_HOLDER, Status.HOLDING, "b"),
        (Goal.ANY_HOLDER, Status.LOADING, None),
        (Goal.FIRST_HOLDER, Status.HOLDING, None),
        (Goal.HEIR, Status.LOADING, "b"),
        (Goal.HEIR, Status.ABSENT, None),
    ],
)
def test_the_goal_decides_whether_the_second_peer_will_do(goal, status, found):
    search = Search(PEERS, goal)
    search.record("b", status)
    assert search.found == found


def test_only_silent_peers_before_the_chosen_one_were_passed_over():
    search = Search(PEERS, Goal.FIRST_HOLDER)
    search.record("c", NoStatus.SILENT)
    search.record("b", Status.HOLDING)
    search.record("a", NoStatus.SILENT)
    assert (search.found, search.silent) == ("b", ["a"])


@pytest.mark.parametrize("result", list(NoStatus))
def test_a_peer_without_a_status_leaves_a_doubt_even_if_it_has_gone(result):
    search = Search(["a"], Goal.ANY_HOLDER)
    search.record("a", result)
    assert search.doubt([]) == "no response from a"


def test_a_peer_that_joins_during_a_search_leaves_a_doubt():
    search = Search(["a"], Goal.ANY_HOLDER)
    search.record("a", Status.LOADING)
    assert search.doubt(["a"]) is None
    assert search.doubt(["a", "b"]) == "no response from b"


def test_a_search_widens():
    assert list(waves("abcdefghij")) == ["a", "b", "cd", "efgh", "ij"]


def test_one_repair_serves_all_reasons_and_none_delays_it(repairs):
    repairs.request(START)
    repairs.request(START + 0.9)
    assert repairs.due_at == START + 1
    assert repairs.take(PEERS, START + 1) == REPAIR
    assert repairs.due_at >= START + 750


def test_an_announcer_that_has_gone_is_replaced_by_a_repair(repairs):
    repairs.on_announcement("b", START)
    repairs.on_announcement("d", START)
    repairs.on_peer_gone("d", START + 0.5)
    assert repairs.take(PEERS, START + 1) == DueExchange(["b"], Goal.ANY_HOLDER, None)
    assert repairs.take(PEERS, START + 1.5) == REPAIR


def test_failures_rotate_through_the_peers_at_growing_intervals(repairs):
    attempts = [(START, "a")]
    for _ in range(6):
        now, peer = attempts[-1]
        repairs.on_failure(peer, now)
        now = repairs.due_at
        attempts.append((now, repairs.take(PEERS, now).peers[0]))
    times = [START + seconds for seconds in (0, 2, 6, 14, 30, 62, 122)]
    assert attempts == list(zip(times, "abcabca", strict=True))
    repairs.on_success(REPAIR, START + 122, has_skipped=False)
    assert repairs.next_pause() == 2


def test_only_a_long_run_of_unreached_repairs_is_reported(repairs):
    for _ in range(2):
        assert not any(repairs.on_unreached(START) for _ in range(UNREACHED_MAX))
        assert repairs.on_unreached(START)
        repairs.on_success(REPAIR, START, has_skipped=False)


def test_the_time_limit_follows_the_link(repairs):
    repairs.on_timeout()
    assert repairs.time_limit == 60
    repairs.on_transfer(50)
    assert repairs.time_limit == 100
    repairs.on_transfer(1)
    assert repairs.time_limit == 30


@pytest.mark.parametrize("result", [Status.ABSENT, Status.LOADING, NoStatus.LEAVING])
def test_a_peer_that_responds_without_the_state_is_neither_a_candidate_nor_silent(result):
    search = Search(PEERS, Goal.ANY_HOLDER)
    search.record("a", result)
    assert (search.has_candidate, search.silent) == (False, [])


def test_the_periodic_exchange_goes_through_all_peers_about_once_in_an_interval(repairs):
    now = START
    for _ in range(20):
        assert 750 <= repairs.due_at - now <= 1250
        now = repairs.due_at
        exchange = repairs.take(PEERS, now)
        assert attrs.evolve(exchange, peers=sorted(exchange.peers)) == PERIODIC


def test_announcers_are_pulled_from_in_turn_and_a_repeat_delays_none(repairs):
    for seconds, peer in [(0, "c"), (0.25, "a"), (0.5, "c")]:
        repairs.on_announcement(peer, START + seconds)
    for seconds, peer in [(0, "c"), (0.25, "a")]:
        assert repairs.due_at == START + seconds + GATHER_SECONDS
        assert repairs.take(PEERS, repairs.due_at).peers == [peer]


def test_a_peer_that_has_announced_nothing_goes_without_a_repair(repairs):
    repairs.on_peer_gone("a", START)
    assert repairs.due_at >= START + 750


@pytest.mark.parametrize("forget", ["gone", "success"])
def test_a_failed_peer_regains_its_rank_after_its_restart_or_a_success(repairs, forget):
    repairs.on_failure("a", START)
    if forget == "gone":
        repairs.on_peer_gone("a", START)
    else:
        repairs.on_success(PERIODIC, START, has_skipped=False)
    assert repairs.take(PEERS, repairs.due_at) == REPAIR


@pytest.mark.parametrize(
    ("exchange", "outranks_peer", "was_pulled", "announces"),
    [
        (REPAIR, True, True, True),
        (PERIODIC, True, True, False),
        (REPAIR, False, True, False),
        (REPAIR, True, False, False),
    ],
)
def test_only_a_first_holder_that_others_have_pulled_from_announces_its_pull(
    repairs, exchange, outranks_peer, was_pulled, announces
):
    if was_pulled:
        repairs.on_pulled()
    assert repairs.announces_pull(exchange, outranks_peer=outranks_peer) == announces


@pytest.mark.parametrize("exchange", [REPAIR, PERIODIC])
def test_only_a_repair_is_repeated_for_a_skipped_peer(repairs, exchange):
    repairs.on_success(exchange, START, has_skipped=True)
    assert (repairs.due_at == START + 2 * GATHER_SECONDS) == (exchange is REPAIR)


def test_the_pause_stops_growing_and_no_periodic_exchange_shortens_it(repairs):
    for _ in range(9):
        repairs.next_pause()
    repairs.on_success(PERIODIC, START, has_skipped=False)
    assert repairs.next_pause() == RETRY_SECONDS_MAX
