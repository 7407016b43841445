"""Admission of members: the hook and its arguments, limits, networks and versions."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.exchanging import record, refusal_of, table
from trio_gossip import ConfigError, Member
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import RemoteProtocolError
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip.codec.messages import Dead, Refusal, SyncMembers

NEW = Address("h-new-place", 9)


class RecordingHook:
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


def test_the_hook_gets_all_certificate_names_of_an_incoming_peer():
    hook = RecordingHook()
    bench = Bench(admit=hook)
    exchange = accept(bench, "peer", "peer.example")
    bench.frames(exchange, *table(record("peer"), record("b")))
    bench.do("exchange_failed", exchange, DialFailure.RESET)
    vouched = ("peer", ("peer", "peer.example"))
    # The hook sees the peer before its table is read, and again for its own record in that table.
    # The record of "b" is second-hand.
    assert hook.names == [vouched, vouched, ("b", ())]


def test_certificate_names_do_not_apply_to_second_hand_entries():
    hook = RecordingHook()
    bench = Bench(admit=hook)
    bench.know("b")
    hook.names.clear()
    bench.frames(dial(bench, "peer"), *table(record("peer"), record("b", 2, meta=b"new")))
    assert hook.names[-1] == ("b", ())
    assert bench.member("b").meta == b"new"


def test_a_seed_whose_certificate_lacks_its_name_is_rejected():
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


def test_the_refusal_text_is_truncated_for_a_long_seed_name():
    bench = Bench()
    name = "x" * 240
    exchange = dial(bench, "mallory")
    bench.frames(exchange, *table(record(name), source=name))
    refusal = bench.frames_sent(exchange)[-1]
    assert isinstance(refusal, Refusal)
    assert len(refusal.text) == 200


def test_a_hook_requiring_certificate_names_rejects_second_hand_entries():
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
def test_the_hook_gets_certificate_names_for_an_address_change(later):
    hook = RecordingHook()
    bench = Bench(admit=hook)
    bench.know("peer", "b")
    if later:  # a second-hand claim first, and then one from the member itself
        bench.receive("b", alive("peer", 2, address=NEW))
    exchange = accept(bench, "peer")
    hook.names.clear()
    bench.frames(exchange, *table(record("peer", 3, address=NEW)))
    bench.do("exchange_failed", exchange, DialFailure.RESET)
    bench.wait(0.6)
    assert bench.member("peer").address == NEW
    assert set(hook.names) == {("peer", ("peer",))}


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


def test_an_incompatible_member_is_rejected_without_affecting_others():
    bench = Bench()
    bench.receive("x", alive("old", versions=bytes((2, 3, 2, 0, 0, 0))), alive("good"))
    assert {member.name for member in bench.engine.members()} == {"me", "good"}
    assert bench.count("refused_versions") == 1


@pytest.mark.parametrize("verdict", [None, 1, "yes"])
def test_a_hook_that_returns_a_non_bool_refuses_the_candidate(verdict):
    bench = Bench(admit=lambda _: verdict)
    [remark] = bench.receive("a", alive("a"))
    assert "must return True or False" in remark.text
    assert bench.engine.members() == (bench.engine.local,)
    assert bench.count("admit_failed") == 1


def test_a_coroutine_from_the_hook_is_closed():
    coroutine = AsyncHook()(None)
    Bench(admit=lambda _: coroutine).receive("a", alive("a"))
    assert coroutine.cr_frame is None


class AsyncHook:
    async def __call__(self, candidate):
        return True


@pytest.mark.parametrize("hook", [AsyncHook(), AsyncHook().__call__])
def test_an_async_hook_is_refused_at_the_start(hook):
    with pytest.raises(ConfigError, match="admit must be a plain function"):
        Bench(admit=hook)


@pytest.mark.parametrize(
    ("changes", "incarnation"),
    [({"life": 7}, 2), ({"life": 8}, 1), ({"life": 7, "address": NEW}, 1)],
)
def test_a_failing_hook_keeps_only_the_admitted_process(changes, incarnation):
    verdicts = [True]
    bench = Bench(admit=lambda _: verdicts.pop())
    bench.receive("a", alive("a", life=7))
    bench.receive("a", alive("a", 2, **changes))
    bench.wait(0.6)
    assert bench.count("admit_failed") == 1
    assert bench.member("a").incarnation == incarnation


@pytest.mark.parametrize("life", [0, 7])
def test_with_a_failing_hook_only_a_known_life_returns(life):
    verdicts = [True]
    bench = Bench(admit=lambda _: verdicts.pop())
    bench.receive("a", alive("a", life=life))
    bench.receive("x", Dead(1, "a", "x"))
    bench.answer("a")  # a returning member has to ack a probe
    bench.receive("a", alive("a", 2, life=life))
    bench.wait(0.6)
    assert bench.count("admit_failed")
    assert bench.member("a").is_active == bool(life)


def test_a_failing_hook_keeps_an_active_member_without_a_life():
    verdicts = [True]
    bench = Bench(admit=lambda _: verdicts.pop())
    bench.receive("a", alive("a", life=0))
    bench.receive("a", alive("a", 2, life=0))
    assert bench.count("admit_failed") == 1
    assert bench.member("a").incarnation == 2


def test_multicast_and_broadcast_addresses_are_rejected():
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


def test_a_host_name_that_starts_like_a_multicast_address_is_admitted():
    bench = Bench()
    bench.receive("x", alive("a", address=Address("ffmpeg-1", 7946)))
    assert bench.member("a").address.host == "ffmpeg-1"
