"""Admission of members: the hook and its arguments, limits, networks and versions."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.exchanging import record, refusal_of, table
from trio_gossip import Member
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import RemoteProtocolError
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip.codec.messages import Refusal, SyncMembers

NEW = Address("h-new-place", 9)


class Asked:
    """An admission hook that records its calls."""

    def __init__(self):
        self.names = []

    def __call__(self, candidate):
        assert isinstance(candidate, Member)
        self.names.append((candidate.name, candidate.authenticated_names))
        return True


def accept(bench, *names):
    exchange = bench.engine.new_exchange()
    where = Address("h-peer", 40000)
    bench.do("exchange_accepted", exchange, where, names)
    return exchange


def dial(bench, *names):
    bench.do("join", address_of("peer"), token=1)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange, names)
    return exchange


def test_a_peer_that_dialled_is_known_by_all_names_of_its_certificate():
    asked = Asked()
    bench = Bench(admit=asked)
    exchange = accept(bench, "peer", "peer.example")
    bench.frames(exchange, *table(record("peer"), record("b")))
    bench.do("exchange_failed", exchange, DialFailure.RESET)
    vouched = ("peer", ("peer", "peer.example"))
    # The hook sees the peer before its table is read, and again for its own record in that table.
    # The record of "b" is second-hand.
    assert asked.names == [vouched, vouched, ("b", ())]


def test_the_certificate_of_one_member_says_nothing_of_another():
    asked = Asked()
    bench = Bench(admit=asked)
    bench.know("b")
    asked.names.clear()
    bench.frames(dial(bench, "peer"), *table(record("peer"), record("b", 2, meta=b"new")))
    assert asked.names[-1] == ("b", ())
    assert bench.member("b").meta == b"new"


def test_a_seed_that_uses_the_name_of_another_is_refused():
    bench = Bench()
    exchange = dial(bench, "mallory")
    bench.frames(exchange, *table(record("peer"), record("b")))
    error = bench.results[1].error
    assert isinstance(error, RemoteProtocolError)
    assert "your certificate does not name peer" in str(error)
    assert bench.frames_sent(exchange)[-1] == Refusal(
        RefusalReason.NOT_ADMITTED, "your certificate does not name peer"
    )
    assert [member.name for member in bench.engine.members()] == ["me"]


def test_a_seed_of_a_name_that_is_too_long_for_the_refusal_is_refused_all_the_same():
    bench = Bench()
    name = "x" * 240
    exchange = dial(bench, "mallory")
    bench.frames(exchange, *table(record(name), source=name))
    refusal = bench.frames_sent(exchange)[-1]
    assert isinstance(refusal, Refusal)
    assert len(refusal.text) == 200


def test_a_hook_that_wants_names_lets_a_joiner_in_and_keeps_hearsay_out():
    bench = Bench(admit=lambda candidate: "peer.ops" in candidate.authenticated_names)
    exchange = accept(bench, "peer", "peer.ops")
    bench.frames(exchange, *table(record("peer"), record("b")))
    assert any(isinstance(frame, SyncMembers) for frame in bench.frames_sent(exchange))
    assert bench.member("peer")
    assert bench.engine.member("b") is None
    exchange = accept(bench, "c")
    bench.frames(exchange, *table(record("c"), source="c"))
    assert refusal_of(bench, exchange).reason == RefusalReason.NOT_ADMITTED


@pytest.mark.parametrize("later", [False, True])
def test_a_name_that_moves_is_asked_about_with_the_names_of_who_said_so(later):
    asked = Asked()
    bench = Bench(admit=asked)
    bench.know("peer", "b")
    if later:  # a second-hand claim first, and then one from the member itself
        bench.receive("b", alive("peer", 2, address=NEW))
    exchange = accept(bench, "peer")
    asked.names.clear()
    bench.frames(exchange, *table(record("peer", 3, address=NEW)))
    bench.do("exchange_failed", exchange, DialFailure.RESET)
    bench.wait(0.6)
    assert bench.member("peer").address == NEW
    assert set(asked.names) == {("peer", ("peer",))}


def test_a_flood_of_new_names_stops_at_the_cap():
    bench = Bench(members_max=50)
    for number in range(500):
        bench.receive("x", alive(f"flood{number}"))
    statistics = bench.engine.statistics()
    assert statistics.members == 50
    assert statistics.counters["refused_table_full"] == 451


def test_a_network_outside_the_allowed_ones_is_refused():
    bench = Bench(allowed_networks=("10.0.0.0/8",))
    bench.receive("x", alive("in", address=Address("10.1.2.3", 1)))
    bench.receive("x", alive("out", address=Address("11.1.2.3", 1)), alive("host"))
    assert {member.name for member in bench.engine.members()} == {"me", "in"}
    assert bench.count("refused_network") == 2


def test_a_member_that_speaks_another_version_is_not_learned_and_blocks_nobody():
    bench = Bench()
    bench.receive("x", alive("old", versions=bytes((2, 3, 2, 0, 0, 0))), alive("good"))
    assert {member.name for member in bench.engine.members()} == {"me", "good"}
    assert bench.count("refused_versions") == 1


@pytest.mark.parametrize("verdict", [None, 1, "yes"])
def test_a_hook_that_answers_neither_yes_nor_no_is_told_so(verdict):
    """A coroutine is truthy, so an ``async def`` hook would admit every member."""
    bench = Bench(admit=lambda _: verdict)
    with pytest.raises(TypeError, match="must return True or False"):
        bench.receive("a", alive("a"))


def test_a_group_of_hosts_is_no_member():
    bench = Bench()
    for number, host in enumerate(("224.0.0.1", "255.255.255.255", "ff02::1")):
        bench.receive("x", alive(f"n{number}", address=Address(host, 1)))
    assert bench.count("refused_wildcard_address") == 3
    assert bench.engine.members() == (bench.engine.local,)


def test_a_newer_claim_that_is_not_admitted_changes_nothing():
    bench = Bench(admit=lambda member: member.meta != b"bad")
    bench.know("a")
    bench.receive("a", alive("a", 2, meta=b"bad"))
    assert bench.member("a").incarnation == 1
