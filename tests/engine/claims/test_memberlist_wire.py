"""The rules for claims that differ on memberlist's wire format."""

import pytest

from tests.engine.bench import Bench, alive
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import NameConflict
from trio_gossip.codec._memberlist.codec import MemberlistCodec
from trio_gossip.codec.messages import Dead

OLD = Address("127.0.0.2", 7946)
NEW = Address("127.0.0.3", 7946)


@pytest.fixture
def bench(monkeypatch):
    """Return a bench on memberlist's wire format that knows "a" at ``OLD``."""
    monkeypatch.setattr("tests.engine.bench.CODEC", MemberlistCodec("", 300))
    # This format carries only IP addresses.
    monkeypatch.setattr("tests.engine.bench.address_of", lambda name: Address("127.0.0.1", 7946))
    bench = Bench(wire="memberlist")
    announce(bench, 1, OLD)
    return bench


def announce(bench, incarnation, address):
    versions = bench.member("me").versions
    bench.receive(address, alive("a", incarnation, address=address, versions=versions))


def test_a_member_that_lost_its_clock_outbids_its_earlier_process_at_once(bench):
    clock_based = 1_800_000_000
    bench.receive(OLD, Dead(clock_based, "me", "a"))
    assert bench.member("me").incarnation == clock_based + 1


def test_a_new_address_is_a_name_conflict_even_if_the_old_one_is_silent(bench):
    announce(bench, 2, NEW)
    bench.wait(1.0)
    assert bench.member("a").address == OLD
    assert [event.other for event in bench.seen(NameConflict)] == [NEW]


def test_a_member_that_has_left_can_return_at_a_new_address(bench):
    bench.receive(OLD, Dead(1, "a", "a"))
    announce(bench, 2, NEW)
    assert bench.member("a").address == NEW
    assert not bench.seen(NameConflict)
