"""Random histories of start-up, on simulated hosts. ``histories`` lists the promises."""

import pytest

from tests.runtime.finding.excuses import Excuse
from tests.runtime.finding.histories import SCENES, play
from tests.tiers import first_quick


@pytest.mark.history(24, quick=0)
def test_start_up_keeps_its_promises(gossip_seed):
    play(gossip_seed)


@pytest.mark.parametrize("scene", first_quick(1, SCENES))
@pytest.mark.history(3, quick=1)
def test_each_scene_keeps_the_promises(gossip_seed, scene):
    play(len(SCENES) * gossip_seed + SCENES.index(scene), scenes=(scene,), steps=1)


@pytest.mark.long
def test_a_history_depends_only_on_its_seed():
    digests = [play(seed, steps=3).network.digest() for seed in (1, 1, 2)]
    assert digests[0] == digests[1] != digests[2]


@pytest.mark.long
def test_a_load_balancer_that_leads_a_dial_to_a_leaving_member_is_tried_again():
    play(23385534998400, scenes=("restart_seed",), steps=1, has_drift=False)


@pytest.mark.long
def test_a_worker_that_leaves_during_a_search_reports_no_refusal():
    play(23388545387244, scenes=("locked_store",), steps=1)


@pytest.mark.long
def test_a_reloaded_worker_on_a_crashed_strangers_port_may_report_the_survivors_traffic():
    history = play(1799107603058)
    assert history.excuses.counts[Excuse.REUSED_PORT] > 0


@pytest.mark.long
def test_a_reloaded_worker_that_corrects_its_address_does_not_isolate_its_only_peer():
    play(1799117696650)


@pytest.mark.long
def test_a_suspicion_that_arrives_with_a_repair_may_outvote_a_worker_for_a_moment():
    history = play(1799183116284)
    assert history.excuses.counts[Excuse.RELAYED_SUSPICION] == 1


@pytest.mark.long
def test_a_worker_that_starts_without_dns_says_that_its_job_waits():
    seed = len(SCENES) * 1799587878122 + SCENES.index("late_name")
    history = play(seed, scenes=("late_name",), steps=1)
    assert history.excuses.counts[Excuse.HOST_HIT] > 0
