"""Removed and former keys outlast other changes and restarts, whatever the host's clocks show."""

import pytest

from tests.transports.encrypted_helpers import K1, K2, K3, rotated
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring import keyring as module
from trio_gossip_transports._keyring.file import read_key_file, write_keys
from trio_gossip_transports._keyring.keyring import HANDOVER_SECONDS, RETIRED_MAX

ID1 = Key(K1).id
SPARE, NEW = Key(b"s" * 16), Key(b"n" * 16)
GRACE = 100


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
