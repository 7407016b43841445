"""The choice of a peer, and the schedule of a replica's exchanges."""

from random import Random

import pytest

from trio_gossip.services._replicas.repairs import UNREACHED_MAX, DueExchange, Repairs
from trio_gossip.services._replicas.search import Goal, NoStatus, Search, waves
from trio_gossip.services._replicas.wire import Status, Verb

PEERS = ["a", "b", "c"]
REPAIR = DueExchange(PEERS, Goal.FIRST_HOLDER, Verb.REPAIR)


@pytest.fixture
def repairs():
    return Repairs(1000, Random(0), 0)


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
    repairs.request(0)
    repairs.request(0.9)
    assert repairs.due_at == 1
    assert repairs.take(PEERS, 1) == REPAIR
    assert repairs.due_at >= 750


def test_an_announcer_that_has_gone_is_replaced_by_a_repair(repairs):
    repairs.on_announcement("b", 0)
    repairs.on_announcement("d", 0)
    repairs.on_peer_gone("d", 0.5)
    assert repairs.take(PEERS, 1) == DueExchange(["b"], Goal.ANY_HOLDER, None)
    assert repairs.take(PEERS, 1.5) == REPAIR


def test_failures_rotate_through_the_peers_at_growing_intervals(repairs):
    attempts = [(0, "a")]
    for _ in range(6):
        now, peer = attempts[-1]
        repairs.on_failure(peer, now)
        now = repairs.due_at
        attempts.append((now, repairs.take(PEERS, now).peers[0]))
    assert attempts == list(zip([0, 2, 6, 14, 30, 62, 122], "abcabca", strict=True))
    repairs.on_success(REPAIR, 122, has_skipped=False)
    assert repairs.next_pause() == 2


def test_only_a_long_run_of_unreached_repairs_is_reported(repairs):
    for _ in range(2):
        assert not any(repairs.on_unreached(0) for _ in range(UNREACHED_MAX))
        assert repairs.on_unreached(0)
        repairs.on_success(REPAIR, 0, has_skipped=False)


def test_the_time_limit_follows_the_link(repairs):
    repairs.on_timeout()
    assert repairs.time_limit == 60
    repairs.on_transfer(50)
    assert repairs.time_limit == 100
    repairs.on_transfer(1)
    assert repairs.time_limit == 30
