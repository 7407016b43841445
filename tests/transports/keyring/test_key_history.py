"""Removed and former keys outlast other changes and restarts, whatever the host's clocks show."""

import math
import os

import pytest

from tests.transports.encrypted_helpers import K1, K2, K3, rotated
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring import keyring as module
from trio_gossip_transports._keyring.file import read_key_file, write_keys
from trio_gossip_transports._keyring.keyring import HANDOVER_SECONDS, RETIRED_MAX, removed_keys

ID1 = Key(K1).id
SPARE, NEW = Key(b"s" * 16), Key(b"n" * 16)
GRACE = 100
HOUR = 3600
DAY = 24 * HOUR
YEAR = 365 * DAY


class Clocks:
    """A stand-in for the module ``time``. Its clocks are far apart, so that a mix-up shows."""

    CLOCK_BOOTTIME = 7

    def __init__(self):
        self.unix = 1_812_345_678
        self.awake = 5000
        self.suspended = 70_000

    def time(self):
        return self.unix

    def monotonic(self):
        return self.awake

    def clock_gettime(self, clock):
        assert clock == self.CLOCK_BOOTTIME
        return self.awake + self.suspended

    def run_for(self, seconds):
        self.unix += seconds
        self.awake += seconds


@pytest.fixture
def clocks(monkeypatch):
    clocks = Clocks()
    monkeypatch.setattr(module, "time", clocks)
    return clocks


@pytest.fixture
def path(tmp_path):
    return tmp_path / "keys"


def test_a_grace_period_runs_on_through_restarts_and_reboots(clocks, path):
    ring = rotated(Keyring([K1], grace=GRACE))
    for left, uptime in ((70, 20), (40, 900_000)):
        clocks.run_for(10)
        ring.save(path)
        clocks.run_for(20)
        clocks.awake = uptime
        ring = Keyring.load(path)
        assert ring.grace_left(ID1) == left
    clocks.run_for(41)
    assert (ring.find_retired(ID1), ring.grace_left(ID1)) == (None, 0)
    assert Keyring.load(path).snapshot.retired == ()


def test_the_file_has_unix_times_even_if_the_keyring_has_its_own_clock(clocks, path):
    rotated(Keyring([K1], grace=GRACE, clock=lambda: 3.0)).save(path)
    assert read_key_file(path).retired == [(Key(K1), clocks.unix + GRACE)]


@pytest.mark.parametrize("step", [-3600, 3600])
def test_setting_the_wall_clock_changes_no_grace_period(clocks, path, step):
    ring = rotated(Keyring([K1], grace=GRACE))
    clocks.unix += step
    ring.save(path)
    assert ring.grace_left(ID1) == Keyring.load(path).grace_left(ID1) == GRACE


def test_a_grace_period_runs_on_while_the_host_is_suspended(clocks):
    ring = rotated(Keyring([K1], grace=GRACE))
    clocks.suspended += 30
    assert ring.grace_left(ID1) == GRACE - 30


@pytest.mark.parametrize("grace", [HANDOVER_SECONDS / 2, HANDOVER_SECONDS * 2])
def test_the_grace_of_a_loaded_keyring_caps_its_handover_period(clocks, path, grace):
    write_keys(path, [Key(K1)])
    ring = Keyring.load(path, grace=grace)
    ring.replace([Key(K2)])
    assert ring.grace_left(ID1) == min(grace, HANDOVER_SECONDS)


def test_the_latest_removed_keys_are_loaded_each_with_its_own_end(clocks, path):
    ends = {Key(bytes([seconds]) * 16): seconds for seconds in range(1, RETIRED_MAX + 2)}
    write_keys(path, [NEW], [(key, clocks.unix + seconds) for key, seconds in ends.items()])
    ring = Keyring.load(path)
    oldest, *latest = (ring.grace_left(key.id) for key in ends)
    assert (oldest, latest) == (0, list(ends.values())[1:])


def load_at(clocks, path, seconds, *, period=DAY, modified=0, **options):
    """Load a file in which ``K1`` is retired. The times count from the start of its period."""
    write_keys(path, [Key(K2)], [(Key(K1), clocks.unix + period)], [ID1])
    os.utime(path, (clocks.unix + modified,) * 2)
    clocks.unix += seconds
    return Keyring.load(path, autosave=True, **options)


@pytest.mark.parametrize(
    ("seconds", "file", "left"),
    [
        pytest.param(-50 * YEAR, {}, 0, id="far in the past"),
        pytest.param(-3 * HOUR, {}, 0, id="hours in the past"),
        pytest.param(-YEAR, {"modified": -YEAR}, 0, id="mounted by the wrong clock"),
        pytest.param(-HOUR, {}, DAY, id="written by a clock a little ahead"),
        pytest.param(HOUR, {"modified": YEAR}, DAY - HOUR, id="copied by a clock far ahead"),
        pytest.param(0, {"period": 7 * DAY}, DAY, id="a long period"),
        pytest.param(-DAY, {"period": 7 * DAY}, 0, id="before a long period"),
        pytest.param(0, {"period": YEAR, "grace": YEAR}, YEAR, id="the keyring's long period"),
    ],
)
def test_a_retired_key_does_not_count_before_its_period(clocks, path, seconds, file, left):
    ring = load_at(clocks, path, seconds, **file)
    assert ring.grace_left(ID1) == left
    assert ring.find_retired(ID1) == (Key(K1) if left else None)


@pytest.mark.parametrize("at_boot", [-YEAR, 0])
@pytest.mark.parametrize(("corrected", "left"), [(HOUR, DAY - HOUR), (30 * DAY, 0)])
def test_a_clock_that_is_corrected_after_the_boot_decides(clocks, path, at_boot, corrected, left):
    ring = load_at(clocks, path, at_boot)
    clocks.unix += corrected - at_boot
    assert ring.grace_left(ID1) == left


def test_a_save_in_the_past_gives_a_retired_key_no_new_period(clocks, path):
    load_at(clocks, path, -YEAR).install(NEW)
    assert Keyring.load(path).find_retired(ID1) is None


def test_a_removal_is_remembered_after_its_grace_and_a_restart(clocks, path):
    rotated(Keyring([K1], grace=GRACE, path=path))
    clocks.run_for(GRACE)
    assert removed_keys(Keyring.load(path)) == {ID1: 0}


def test_an_infinite_grace_period_outlasts_a_restart(clocks, path):
    rotated(Keyring([K1], grace=math.inf, path=path))
    clocks.run_for(YEAR)
    assert Keyring.load(path, grace=math.inf).find_retired(ID1) == Key(K1)


def test_a_file_opens_in_which_an_earlier_version_wrote_an_infinite_end(clocks, path):
    path.touch(0o600)
    path.write_text(f"{Key(K2).text}\nretired inf {Key(K1).text}\n")
    assert Keyring.load(path).list() == (Key(K2),)
    assert Keyring.load(path, grace=math.inf).find_retired(ID1) == Key(K1)


CHANGES = {
    "install": lambda ring: ring.install(NEW),
    "use": lambda ring: ring.use(SPARE),
    "remove": lambda ring: ring.remove(SPARE),
    "remove as leaked": lambda ring: ring.remove(SPARE, grace=0.0),
    "forget": lambda ring: ring.forget(NEW.id),
    "replace": lambda ring: ring.replace([NEW]),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_keeps_the_history_of_other_keys_and_is_saved_whole(clocks, path, change):
    write_keys(path, [Key(K2), SPARE], [(Key(K1), clocks.unix + GRACE)], [ID1, Key(K3).id])
    ring = Keyring.load(path, autosave=True)
    clocks.run_for(30)
    CHANGES[change](ring)
    assert ring.grace_left(ID1) == GRACE - 30
    assert ring.snapshot.former[:2] == (ID1, Key(K3).id)
    assert Keyring.load(path).snapshot == ring.snapshot
