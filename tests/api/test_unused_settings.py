"""A setting that has no effect is reported, and a setting that is reported has no effect."""

import pytest

from tests.engine.clusters import cluster
from trio_gossip import Config
from trio_gossip._model.config import unused
from trio_gossip._model.config.settings import PROFILES
from trio_gossip._model.config.unused import describe_unused

MODES = [
    ({}, unused.IGNORED_BY_EVIDENCE | unused.IGNORED_BY_EAGER),
    ({"detector": "memberlist"}, unused.IGNORED_BY_MEMBERLIST),
    ({"eager_copies": 0}, unused.IGNORED_BY_ROUNDS),
]


@pytest.mark.long
async def test_an_ignored_setting_is_logged_once_with_the_one_that_applies(gossip_network, caplog):
    async with gossip_network.clusters("a", probe_interval=2, drain_timeout=20):
        await gossip_network.run_for(100)
    [warning] = [each.message for each in caplog.records if each.levelname == "WARNING"]
    assert warning == (
        "probe_interval=2 has no effect on failure detection with detector='evidence':"
        " set scan_interval or ring_interval instead"
    )


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize(
    "mode", [{}, {"detector": "memberlist"}, {"wire": "serf"}, {"eager_copies": 0}]
)
def test_what_a_profile_sets_is_not_reported(profile, mode):
    assert unused.describe_unused(getattr(Config, profile)(name="a", **mode)) == []


def test_the_value_of_another_profile_is_reported():
    assert len(unused.describe_unused(Config.lan(name="a", probe_interval=5.0))) == 1
    assert len(unused.describe_unused(Config.wan(name="a", suspicion_mult=4))) == 1


def detection(**changes):
    """Return the digest of a run in which the host of one of five members vanishes."""
    world = cluster(*"abcde", **changes)
    world.crash("e", host=True)
    world.run(12)
    return world.digest()


@pytest.mark.long
@pytest.mark.parametrize(("mode", "ignored"), MODES)
def test_each_reported_setting_leaves_detection_and_gossip_unchanged(mode, ignored):
    usual = detection(**mode)
    changes = {}
    for name in ignored:
        default = getattr(Config.lan(name="a"), name)
        if isinstance(default, tuple):
            value = default[:1]
        else:
            value = default + 1 if isinstance(default, int) else default * 1.1
        config = Config.lan(name="a", **mode, **{name: value})
        assert [text.partition("=")[0] for text in unused.describe_unused(config)] == [name]
        changes[name] = value
    assert detection(**mode, **changes) == usual
    assert detection(**mode, retransmit_mult=20) != usual


def test_a_quorum_gives_probe_timeout_a_use():
    assert describe_unused(Config(name="a", probe_timeout=0.9))
    assert not describe_unused(Config(name="a", probe_timeout=0.9, quorum=["web-1"]))


@pytest.mark.parametrize("switch", ["stream_pings", "kernel_evidence"])
def test_floor_stalled_is_reported_where_a_pause_looks_like_an_outage(switch):
    (text,) = describe_unused(Config.lan(name="a", floor_stalled=60, **{switch: False}))
    assert text == (
        f"floor_stalled=60 has no effect on failure detection with {switch}=False:"
        " set both floor_silent and floor_stalled to that value instead"
    )


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize(
    "changes",
    [
        {"floor_stalled": 60},
        {"stream_pings": False, "kernel_evidence": False},
        {"stream_pings": False, "floor_stalled": 60, "floor_silent": 60},
    ],
)
def test_floor_stalled_is_not_reported_if_it_holds_or_is_unchanged(profile, changes):
    assert describe_unused(getattr(Config, profile)(name="a", **changes)) == []


def test_floor_silent_is_not_advised_for_a_detector_that_ignores_it():
    config = Config.lan(name="a", detector="memberlist", stream_pings=False, floor_stalled=60)
    (text,) = describe_unused(config)
    assert text.endswith("set suspicion_mult instead")
