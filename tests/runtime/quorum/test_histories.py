"""The promises of the setting ``quorum`` in random histories, which must notice planted bugs."""

import pytest

from tests.runtime.quorum import planted_bugs
from tests.runtime.quorum.histories import SERVES_WITHIN, play
from tests.runtime.quorum.shifting import play_shifting
from tests.tiers import first_in_ci, only_in_ci

CATCHES = [
    (planted_bugs.lease_too_long, 0, "long_partition", "referee", "unstopped"),
    (planted_bugs.lease_not_read_from_the_clock, 0, "pause_worker", "referee", "unstopped"),
    (planted_bugs.no_catch_up, 0, "blocked_healing", "referee", "stale"),
    (planted_bugs.siblings_vouch, 44, "brief_lapse", "referee", "stale state"),
    (planted_bugs.no_restoring_delay, 47, "long_partition", "three listed", "stale"),
    (planted_bugs.flush_without_a_lease, 0, "long_partition", "referee", "confirmed"),
    (planted_bugs.jobs_not_released, 0, "long_partition", "referee", "two runners"),
    (planted_bugs.last_candidate_serves, 0, "long_partition", "referee", "answered"),
    (planted_bugs.last_member_never_gives_up, 0, "long_partition", "referee", "stuck"),
    (planted_bugs.minority_counts_as_majority, 0, "long_partition", "three listed", "unstopped"),
    (planted_bugs.deleted_name_keeps_its_vote, 0, "reused_address", "three listed", "unstopped"),
    (planted_bugs.late_acks_are_dropped, 0, "slow_links", "referee", "unready"),
    (planted_bugs.every_ack_counts, 0, "congested_healing", "referee", "unstopped"),
    (planted_bugs.no_indirect_revival, 0, "partial_healing", "three listed", "stale"),
]
"""Each bug, the seed, scene and layout of a history that catches it, and the promise it breaks."""

SEEDS_SEARCHED = 200

FAULTY_SCENES = [
    "failed_lookups",
    "reused_address",
    "slow_links",
    "congested_healing",
    "partial_healing",
]


@pytest.mark.history(12, quick=0)
def test_histories_keep_the_promises(gossip_seed):
    history = play(gossip_seed)
    assert not history.broken, "\n".join(history.story)


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "seed", "scene", "layout", "promise"), CATCHES)
def test_a_history_catches_a_planted_bug(monkeypatch, plant, seed, scene, layout, promise):
    plant(monkeypatch)
    # Some bugs need a rare order of events, which any change of the product's timing reshuffles.
    # The listed seed then only saves the search.
    seeds = range(seed, seed + SEEDS_SEARCHED)
    assert any(promise in play(other, scene, layout, "evidence").broken for other in seeds)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "scene", "layout"), sorted({row[1:4] for row in CATCHES}))
def test_those_histories_keep_the_promises_without_a_bug(seed, scene, layout):
    history = play(seed, scene, layout, "evidence")
    assert not history.broken, "\n".join(history.story)


@pytest.mark.long
@pytest.mark.parametrize("detector", SERVES_WITHIN)
@pytest.mark.parametrize("scene", only_in_ci(["slow_links"], FAULTY_SCENES))
def test_both_detectors_keep_the_promises_with_faulty_names_and_links(scene, detector):
    history = play(2, scene, detector=detector)
    assert not history.broken, "\n".join(history.story)


@pytest.mark.long
@pytest.mark.parametrize("detector", first_in_ci(1, list(SERVES_WITHIN)))
def test_no_cut_off_member_outlives_its_lease_while_a_partition_shifts(detector):
    history = play_shifting(0, detector)
    assert history.broken <= {"stale", "stale state", "two runners"}, "\n".join(history.story)


@pytest.mark.long
def test_the_first_flush_after_a_partial_healing_omits_no_ready_member():
    """Here a suspicion from the partition expires just before the lease returns."""
    history = play(25, "partial_healing", detector="memberlist")
    assert not history.broken, "\n".join(history.story)
