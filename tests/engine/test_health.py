"""Each duration and threshold of local health, with settings that all differ from each other."""

import math

import pytest

from tests.clocks import START
from trio_gossip import Config
from trio_gossip.engine._turn import health
from trio_gossip.engine._turn.health import (
    CLUSTER_STREAK,
    HOLD_MIN,
    LOSSY,
    MEMBER_STREAK,
    STALL_SECONDS,
    LocalFaultGuard,
    LossEstimate,
    Paths,
)

CONFIG = Config.lan(
    name="me", floor_silent=5.0, floor_stalled=13.0, max_factor=7.0, stall_hold=1.5, isolate_after=4
)
LONG_PAUSE = CONFIG.floor_silent / 2
MOMENT = 2.0**-10


@pytest.fixture
def guard():
    return LocalFaultGuard(CONFIG)


@pytest.mark.parametrize(
    ("seconds", "held"),
    [
        (STALL_SECONDS + MOMENT, HOLD_MIN),
        (HOLD_MIN + MOMENT, HOLD_MIN + MOMENT),
        (CONFIG.stall_hold - MOMENT, CONFIG.stall_hold - MOMENT),
        (CONFIG.stall_hold + MOMENT, CONFIG.stall_hold),
    ],
)
def test_a_stall_holds_failures_back_for_its_length_within_bounds(guard, seconds, held):
    guard.stalled(seconds, START)
    assert (guard.hold, guard.stall) == (START + held, seconds)


def test_a_short_delay_is_no_stall(guard):
    guard.stalled(STALL_SECONDS, START)
    assert (guard.hold, guard.stall) == (-math.inf, 0)


@pytest.mark.parametrize(
    ("pause", "claimed_after", "absences"),
    [
        (LONG_PAUSE - MOMENT, 0, 0),
        (LONG_PAUSE, 0, 1),
        (LONG_PAUSE, CONFIG.floor_stalled - MOMENT, 1),
        (LONG_PAUSE, CONFIG.floor_stalled, 0),
        (600, CONFIG.floor_stalled, 0),
    ],
)
def test_a_dead_claim_is_an_absence_for_floor_stalled_after_a_long_pause(
    guard, pause, claimed_after, absences
):
    guard.stalled(pause, START)
    guard.declared_failed(START + claimed_after)
    assert guard.absences == absences


def test_each_long_pause_is_at_most_one_absence(guard):
    guard.declared_failed(START)
    for pauses in (1, 2):
        guard.stalled(LONG_PAUSE, START + pauses)
        guard.stalled(STALL_SECONDS + MOMENT, START + pauses)
        guard.declared_failed(START + pauses)
        guard.declared_failed(START + pauses)
        assert guard.absences == pauses


def test_an_isolated_member_trusts_itself_some_time_after_its_first_silent_round(guard):
    for second in range(CONFIG.isolate_after):
        assert guard.trusted_at == -math.inf
        guard.silent(START + second)
    assert guard.trusted_at == START + CONFIG.max_factor * CONFIG.floor_silent
    guard.heard()
    assert (guard.trusted_at, guard.isolated_since) == (-math.inf, math.inf)


@pytest.mark.parametrize(("extra", "expected"), [(-1, []), (0, [True, False]), (1, [True, False])])
def test_an_isolation_and_its_end_are_reported_once(extra, expected):
    changes = []
    guard = LocalFaultGuard(CONFIG, changes.append)
    for _ in range(CONFIG.isolate_after + extra):
        guard.silent(START)
    assert guard.silent_rounds == CONFIG.isolate_after + extra
    guard.heard()
    guard.heard()
    assert changes == expected


def test_a_network_is_lossy_only_above_the_threshold():
    losses = LossEstimate()
    losses.share = LOSSY
    assert not losses.is_lossy
    assert losses.record(lost=True)
    assert not losses.record(lost=True)


def test_datagrams_to_a_member_count_as_blocked_after_its_own_streak():
    paths = Paths()
    for acks in range(MEMBER_STREAK + 1):
        assert paths.may_lack_datagrams("a") == (acks > 0)
        assert paths.lacks_datagrams("a") == (acks == MEMBER_STREAK)
        paths.answered("a", by_stream=True)
    paths.answered("a", by_stream=False)
    assert not paths.may_lack_datagrams("a")


def test_a_streak_of_the_cluster_covers_all_members_without_an_ack_by_datagram():
    paths = Paths()
    paths.answered("near", by_stream=False)
    for acks in range(1, CLUSTER_STREAK + 1):
        paths.answered(f"m{acks}", by_stream=True)
        is_blocked = acks == CLUSTER_STREAK
        assert paths.may_lack_datagrams("new") == is_blocked
        assert paths.lacks_datagrams("new") == paths.lacks_datagrams("m1") == is_blocked
        assert not paths.lacks_datagrams("near")


def test_only_the_paths_of_the_latest_members_are_remembered(monkeypatch):
    monkeypatch.setattr(health, "PATHS_MAX", 3)
    paths = Paths()
    for name in "abcad":
        paths.answered(name, by_stream=False)
    assert list(paths.latest(9)) == ["d", "a", "c"]
    assert list(paths.latest(2)) == ["d", "a"]
