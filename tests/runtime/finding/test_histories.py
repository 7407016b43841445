"""Random histories of start-up, on simulated hosts. ``histories`` lists the promises."""

import pytest

from tests.runtime.finding.histories import BrokenPromiseError, play

PLAIN = ("addresses", "name")
SOUND = ("start", "reload", "crash", "restart_seed", "partition", "no_beacons")
UNSOUND = (
    *("pause", "paused_stranger", "late_firewall", "closed_firewall", "late_name", "wrong_key"),
    "locked_store",
)
broken = pytest.mark.xfail(raises=BrokenPromiseError, strict=False, reason="a known fault")


@pytest.mark.history(12, quick=2)
def test_start_up_keeps_its_promises(gossip_seed):
    play(gossip_seed, scenes=SOUND, layouts=PLAIN)


@broken
@pytest.mark.parametrize("scene", UNSOUND)
@pytest.mark.history(3, quick=1)
def test_start_up_keeps_its_promises_under_a_fault(gossip_seed, scene):
    play(gossip_seed, scenes=(scene, "start"), layouts=PLAIN, steps=2)


@broken
@pytest.mark.parametrize("layout", ["public interface", "vpn", "virtual address"])
@pytest.mark.history(3, quick=1)
def test_start_up_keeps_its_promises_on_other_networks(gossip_seed, layout):
    play(gossip_seed, scenes=SOUND, layouts=(layout,), steps=2)


@pytest.mark.long
def test_a_history_depends_only_on_its_seed():
    digests = [play(seed, scenes=SOUND, layouts=PLAIN, steps=3).digest() for seed in (1, 1, 2, 2)]
    assert digests[0] == digests[1] != digests[2] == digests[3]
