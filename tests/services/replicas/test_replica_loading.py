"""The decision between "nobody holds the state", "unknown" and an error."""

import pytest

from trio_gossip import AnswerError
from trio_gossip.services._replicas.loading import LoadAttempt, Loaded, Unknown
from trio_gossip.services._replicas.search import Goal, NoStatus, Search
from trio_gossip.services._replicas.wire import Status


def searched(**results):
    search = Search(list(results), Goal.ANY_HOLDER)
    for peer, result in results.items():
        search.record(peer, result)
    return search


@pytest.fixture
def after_failure():
    attempt = LoadAttempt(None)
    attempt.on_pull("a")
    attempt.on_failure(AnswerError("a is broken"))
    return attempt


def test_nobody_holds_the_state_only_if_every_current_peer_says_so():
    attempt = LoadAttempt(None)
    search = searched(a=Status.ABSENT, b=Status.LOADING)
    assert attempt.conclude(search, ["a", "b"], None) == Loaded(None)
    assert attempt.conclude(search, ["a", "b", "c"], None) == Unknown("no response from c")


@pytest.mark.parametrize(("before", "after"), [("no quorum", None), (None, "no quorum")])
def test_the_member_must_be_ready_before_and_after_the_search(before, after):
    assert LoadAttempt(before).conclude(searched(), [], after) == Unknown("no quorum")


def test_a_lost_holder_leaves_a_doubt_even_if_it_has_gone():
    attempt = LoadAttempt(None)
    attempt.on_pull("a")
    attempt.on_unreached("a is gone")
    assert attempt.conclude(searched(), [], None) == Unknown("a is gone")


def test_the_failure_of_the_only_holder_is_raised(after_failure):
    with pytest.raises(AnswerError, match="a is broken"):
        after_failure.conclude(searched(b=Status.ABSENT), ["a", "b"], None)


def test_a_failure_is_only_mentioned_while_there_may_be_another_holder(after_failure):
    outcome = after_failure.conclude(searched(b=NoStatus.SILENT), ["a", "b"], None)
    assert outcome == Unknown("no response from b; a is broken")
