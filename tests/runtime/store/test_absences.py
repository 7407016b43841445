"""Long absences and splits lose no live key, and cause no warning without a reason."""

import pytest

from tests.runtime.finding.excuses import NO_STATE
from tests.runtime.store.absences import STAYS_FAILED, play

MISSED_LEAVE_SEED = 1799107759209
"""A worker leaves during a split, and a new one takes its address. After the repair, the other side
spreads the old name as alive.
"""

SECOND_RETURN_SEED = 1799117510379
"""A warning names the same key after each of two splits, the second time with a further key."""

RISING_HORIZON_SEED = 1799177147081
"""An old store brings a member keys and a horizon, while a new member is comparing with it."""

LOCK_AT_REPAIR_SEED = 1799177147167
"""Two hosts restart at the end of a split, and one of them stays silent behind its locked store."""


@pytest.mark.long
@pytest.mark.history(24)
def test_absences_keep_the_promises(gossip_seed):
    history = play(gossip_seed)
    assert not history.broken, "\n".join(history.story)


@pytest.fixture(scope="module")
def missed_leave():
    """Provide the story in which the old name is reported alive, which takes the right order."""
    for variant in range(20):
        story = play(MISSED_LEAVE_SEED, variant=variant).story
        if any(STAYS_FAILED in line for line in story):
            return story
    pytest.fail("no variant reports the old name as alive")


@pytest.mark.long
def test_a_worker_that_left_during_a_split_may_be_reported_alive(missed_leave):
    # The next test covers the warning about the state.
    assert [line for line in missed_leave if "BROKEN" in line and NO_STATE not in line] == []


@pytest.mark.long
def test_a_wait_for_the_state_turns_from_a_peer_whose_address_another_member_has(missed_leave):
    assert [line for line in missed_leave if NO_STATE in line] == []


@pytest.mark.long
def test_a_key_that_is_named_twice_does_not_hide_another():
    history = play(SECOND_RETURN_SEED)
    assert "a key came back" in history.seen
    assert not history.broken, "\n".join(history.story)


@pytest.mark.long
def test_a_new_member_does_not_doubt_keys_that_reach_its_peer_during_a_comparison():
    history = play(RISING_HORIZON_SEED)
    assert "a key came back" in history.seen
    assert not history.broken, "\n".join(history.story)


@pytest.mark.long
def test_a_new_member_is_told_of_a_host_that_stays_silent_after_a_split():
    history = play(LOCK_AT_REPAIR_SEED)
    assert any("shop-8 warns: jobs resume" in line for line in history.story)
    assert not history.broken, "\n".join(history.story)
