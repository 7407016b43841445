"""Which expiring keys a peer's clock must not hide from a confirmation."""

from types import SimpleNamespace

import pytest

from trio_gossip.services._confirm.findings import clock_gaps
from trio_gossip.services._confirm.lifetimes import Lifetimes

SKEW = 60
DELETION = None


class Writer:
    """A member's writes and its clock, in seconds."""

    def __init__(self, *ttls):
        self.now = 1_000_000.0004
        self.count = 0
        self.lifetimes = Lifetimes(1000 * SKEW)
        self.write(*ttls)

    def write(self, *ttls):
        for ttl in ttls:
            self.count += 1
            deadline_ms = 0 if ttl is DELETION else round(1000 * (self.now + ttl))
            self.lifetimes.record(self.count, 1000 * self.now, deadline_ms)

    def is_stopped_by(self, lead, *, has_state_writes=False):
        peer = SimpleNamespace(peer="b", is_skewed=abs(lead) > SKEW, lead_ms=1000 * lead)
        lifetimes = self.lifetimes.to_check(has_state_writes=has_state_writes)
        return bool(clock_gaps([peer], lifetimes, 1000 * self.now))


@pytest.mark.parametrize(("ttl", "lead"), [(1, 61), (60, 120), (3600, 3601)])
def test_a_key_that_has_expired_on_arrival_is_a_gap(ttl, lead):
    assert Writer(ttl).is_stopped_by(lead)


@pytest.mark.parametrize(("ttl", "lead"), [(3600, 3599), (60, -7200), (1, SKEW), (DELETION, 7200)])
def test_a_readable_key_and_a_clock_within_the_allowed_skew_are_none(ttl, lead):
    assert not Writer(ttl).is_stopped_by(lead)


@pytest.mark.parametrize("other", [1, 4000, 86_400, DELETION])
def test_no_other_write_hides_the_fault(other):
    assert Writer(3600, other).is_stopped_by(3700)
    assert Writer(other, 3600).is_stopped_by(3700, has_state_writes=True)


@pytest.mark.parametrize("short", [1, SKEW])
@pytest.mark.parametrize("revocation", [3600, DELETION])
def test_a_short_lived_key_stops_no_other_write(short, revocation):
    assert not Writer(short, revocation).is_stopped_by(120)
    assert not Writer(revocation, short).is_stopped_by(120)
    assert not Writer(short).is_stopped_by(120, has_state_writes=True)


def test_a_key_is_a_gap_only_while_it_is_live_here():
    writer = Writer(90, 3600)
    writer.now += 91
    assert not writer.is_stopped_by(120)
    assert writer.is_stopped_by(7200)


def test_an_expired_key_does_not_stand_for_a_new_one():
    writer = Writer(90)
    writer.now += 91
    writer.write(100)
    assert writer.is_stopped_by(120)


def test_an_old_key_that_ends_a_little_early_on_the_peer_is_no_gap():
    writer = Writer(3600)
    writer.now += 3590
    assert not writer.is_stopped_by(120)


def test_a_key_from_before_the_clock_was_set_back_is_no_gap():
    writer = Writer(3600)
    writer.now -= 7200
    assert not writer.is_stopped_by(7200)


def test_a_settled_write_neither_counts_nor_stands_for_a_later_one():
    writer = Writer(90)
    writer.lifetimes.settle(writer.count)
    writer.write(100)
    assert not writer.is_stopped_by(95)
    assert writer.is_stopped_by(120)

    writer.lifetimes.settle(writer.count)
    writer.write(1)
    assert writer.is_stopped_by(120)


def test_many_ttls_take_little_room():
    writer = Writer(*range(61, 3600, 7))
    assert len(writer.lifetimes.to_check(has_state_writes=False)) == 7
