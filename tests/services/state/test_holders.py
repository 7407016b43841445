"""The wait of a member that has had no keys for a peer that has shown some."""

import attrs
import pytest

from tests.services.state.catching_up import (
    DIFFERENT,
    EMPTY,
    NEWCOMER,
    NEWS_OF_OLD_STATE,
    OLD_STATE,
    POLL,
    Member,
    doubting,
)
from trio_gossip._model.failures import Evidence
from trio_gossip.services._state.holders import FIRST_KEYS_SECONDS
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase
from trio_gossip.services._state.wait import (
    PATIENCE_SECONDS,
    STALL_SECONDS,
)


def interrupted(*others, status=OLD_STATE):
    """Return a member without keys, whose transfer from "holder" has failed."""
    member = Member("holder", *others)
    member.lacks_keys = True
    member.catch_up.on_self_active()
    member.catch_up.on_seed_responded("holder", status)
    member.end_transfer("holder", has_succeeded=False)
    return member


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
