"""Rejoining: lost members and seeds are retried until they respond."""

from __future__ import annotations

import random

import pytest

from tests.engine.bench import NEVER, UNPROBED, Bench, address_of, alive
from tests.engine.exchanging import join, record, table
from tests.engine.reaping import ack, bench_with_reaped, pings_to
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip.codec.messages import Dead, Refusal
from trio_gossip.engine._anti_entropy import rejoin
from trio_gossip.engine.outputs import CloseExchange


def lonely(*lost, others=(), **changes):
    """Return a bench that has just lost the given members, and only tries to reconnect."""
    bench = Bench(**(UNPROBED | {"push_pull_interval": NEVER} | changes))
    bench.know("b", *others, *lost)
    for name in lost:
        bench.receive("b", Dead(1, name, "b"))
    bench.clear()
    return bench


def joining(*seeds):
    """Return a bench without peers, whose seeds have just refused its connections."""
    bench = Bench(**UNPROBED, push_pull_interval=NEVER)
    for token, seed in enumerate(seeds):
        bench.do("join", address_of(seed), token=token)
    for each in bench.opened():
        refuse(bench, each)
    bench.clear()
    return bench


def refuse(bench, opened):
    bench.do("exchange_failed", opened.exchange, DialFailure.REFUSED)


def refuse_join(bench, reason, token):
    """Join through the seed "a", which refuses for ``reason``."""
    bench.frames(join(bench, "a", token), Refusal(reason, "not now"))
    bench.clear()


def next_dial(bench):
    """Wait for the next stream, open it, and return its exchange."""
    bench.clear()
    end = bench.now + 60.0
    while not bench.opened():
        assert bench.now < end, "no stream was opened"
        bench.wait(0.05)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange)
    return exchange


def dials(bench, seconds):
    """Refuse every stream for ``seconds``, and return the times at which they were opened."""
    began, times = bench.now, []
    while bench.now < began + seconds:
        bench.wait(0.05)
        for each in bench.opened():
            times.append(bench.now - began)
            refuse(bench, each)
        bench.clear()
    return times


def retries(bench, seconds):
    before = bench.count("rejoin_tried")
    bench.wait(seconds)
    return bench.count("rejoin_tried") - before


# -- members ----------------------------------------------------------------------------


def test_a_lost_member_is_sent_its_dead_claim_and_its_ack_starts_a_push_pull():
    bench = bench_with_reaped("a", sought=True)
    bench.wait(60.0)
    assert pings_to(bench)[-1].messages[0] == Dead(1, "a", "me")
    bench.clear()
    while not pings_to(bench):
        bench.wait(0.5)
    already = len(bench.opened())
    ack(bench)
    assert [each.address for each in bench.opened()[already:]] == [address_of("a")]


def test_a_lost_member_may_ack_from_any_source_address():
    bench = bench_with_reaped("a", sought=True)
    bench.wait(60.0)
    bench.clear()
    while not pings_to(bench):
        bench.wait(0.5)
    already = len(bench.opened())
    ack(bench, source="elsewhere")
    assert [each.address for each in bench.opened()[already:]] == [address_of("a")]


def test_a_failed_member_is_retried_although_it_is_no_seed():
    bench = lonely("c")
    bench.do("remember_seeds", [address_of("b")])
    bench.wait(15.0)
    assert pings_to(bench, "c")


def test_a_newly_failed_member_is_retried_frequently():
    """Most failed members are being restarted, and those without seeds wait to be contacted."""
    assert retries(lonely("c"), 15.0) >= 5


@pytest.mark.long
def test_the_cluster_wide_retry_rate_is_independent_of_cluster_size():
    counts = []
    for size in (2, 20):
        others = [f"n{number}" for number in range(size - 2)]
        benches = [lonely("c", others=others, seed=seed) for seed in range(400 // size)]
        counts.append(size * sum(retries(bench, 60.0) for bench in benches) / len(benches))
    assert counts == [pytest.approx(48.3, rel=0.2)] * 2, "(sqrt(60) - sqrt(0.25)) / 0.15"


@pytest.mark.long
def test_retries_slow_to_one_per_interval_across_the_cluster():
    bench = lonely("c", rejoin_interval=5.0)
    bench.wait(3600.0)
    assert retries(bench, 3600.0) == pytest.approx(3600 / 2 / 5.0, rel=0.2)


@pytest.mark.long
def test_each_lost_member_is_retried_less_often_when_many_are_lost(monkeypatch):
    monkeypatch.setattr(rejoin, "SLOWDOWN_SCALE", 5)
    names = [f"n{number}" for number in range(3 * rejoin.SLOWDOWN_SCALE)]
    bench = lonely(*names, rejoin_interval=5.0)
    bench.wait(3600.0)
    assert retries(bench, 600.0) == pytest.approx(len(names) * 600 / 2 / 10.0, rel=0.2)


def test_retries_stop_after_rejoin_memory():
    bench = lonely("c", rejoin_memory=100.0)
    bench.wait(200.0)
    assert not retries(bench, 1000.0)


def test_a_member_that_returned_or_left_is_not_retried():
    for claim in (alive("c", 2), Dead(1, "c", "c")):
        bench = lonely("c")
        bench.receive("c", claim)
        assert not retries(bench, 10.0)


def test_an_address_reused_by_a_live_member_is_not_retried():
    bench = lonely("c")
    bench.receive("c", alive("successor", address=address_of("c")))
    assert not retries(bench, 10.0)


def test_the_lost_member_limit_evicts_the_oldest(monkeypatch):
    monkeypatch.setattr(rejoin, "LOST_MAX", 3)
    bench = lonely("c", "d", "e", "f")
    bench.wait(60.0)
    assert not pings_to(bench, "c")
    assert all(pings_to(bench, name) for name in "def")


def test_the_return_of_one_lost_member_does_not_delay_other_retries():
    bench = lonely("c", "d")
    bench.receive("c", alive("c", 2))
    bench.wait(5.0)
    assert pings_to(bench, "d")


def test_some_retries_use_a_stream_in_case_packets_are_blocked():
    bench = lonely("c")
    bench.wait(600.0)
    streams, packets = len(bench.opened()), len(pings_to(bench, "c"))
    assert packets / 14 < streams < packets / 4


def test_retries_beyond_the_limit_of_streams_use_packets(monkeypatch):
    monkeypatch.setattr(rejoin, "DIALS_MAX", 2)
    monkeypatch.setattr(rejoin, "STREAM_EVERY", 1)
    bench = lonely("c", "d", "e")
    bench.wait(5.0)
    assert len({each.address for each in bench.opened()}) == 2
    assert all(pings_to(bench, name) for name in "cde")


def test_a_stranger_at_the_address_of_a_lost_member_is_not_merged():
    bench = lonely("c")
    bench.frames(next_dial(bench), *table(record("stranger"), source="stranger"))
    assert bench.engine.member("stranger") is None
    assert bench.count("refused_cluster") == 1


# -- seeds ------------------------------------------------------------------------------


def test_an_unreachable_seed_is_retried_promptly_and_then_with_backoff():
    """Otherwise processes started together would stay isolated for long if the seed starts last."""
    times = dials(joining("a"), 600.0)
    assert times[0] < 1.0
    assert sum(time < 15.0 for time in times) >= 5
    assert sum(time > 300.0 for time in times) == pytest.approx(300 / 13.0, abs=10)


def test_a_seed_is_retried_promptly_after_the_member_behind_it_leaves():
    """A host name or a loopback address leads to members that advertise a different address."""
    bench = joining()
    bench.frames(join(bench, "door"), *table(record("a"), source="a"))
    bench.do("remember_seeds", [address_of("door")])
    bench.clear()
    assert sum(time > 540.0 for time in dials(bench, 600.0)) < 15
    bench.receive("a", Dead(1, "a", "a"))
    assert len(dials(bench, 15.0)) >= 5


def test_a_retried_seed_may_introduce_unknown_members():
    bench = joining("a")
    bench.frames(next_dial(bench), *table(record("a"), source="a"))
    assert bench.member("a").is_active


def test_a_seed_is_retried_without_the_name_of_its_failed_member():
    """A successor with another name would not respond to that name."""
    bench = lonely(others=["a"])
    bench.do("remember_seeds", [address_of("a")])
    bench.receive("b", Dead(1, "a", "b"))
    bench.wait(5.0)
    assert {each.peer_name for each in bench.opened()} == {None}
    assert not pings_to(bench, "a")


def test_a_joined_seed_is_not_retried_although_its_member_advertises_another_address():
    bench = joining()
    bench.frames(join(bench, "door"), *table(record("a"), source="a"))
    assert not retries(bench, 15.0)


def test_a_seed_that_is_busy_at_the_first_join_is_retried():
    bench = joining()
    refuse_join(bench, RefusalReason.BUSY, token=1)
    assert dials(bench, 5.0)


def test_a_failed_join_restarts_the_backoff_unless_the_seed_is_busy():
    bench = joining("a")
    bench.wait(1200.0)
    refuse_join(bench, RefusalReason.BUSY, token=1)
    assert len(dials(bench, 15.0)) < 5
    refuse_join(bench, RefusalReason.LEAVING, token=2)
    assert len(dials(bench, 15.0)) >= 5


@pytest.mark.long
def test_the_retry_rate_does_not_grow_with_the_number_of_seeds():
    """A single host name may resolve to all of them."""
    many = [f"seed-{number}" for number in range(rejoin.SEEDS_MAX)]
    counts = [len(dials(joining(*seeds), 600.0)) for seeds in ("abc", many)]
    assert counts[1] == pytest.approx(counts[0], rel=0.25)


def test_a_silent_address_never_has_two_streams():
    bench = joining("a")
    bench.wait(30.0)
    ended = [each.exchange for each in bench.outputs if isinstance(each, CloseExchange)]
    started = [each.exchange for each in bench.opened()]
    assert len(started) > 5
    assert ended[-len(started) + 1 :] == started[:-1]


def test_a_connected_seed_exchange_is_not_interrupted_by_retries():
    bench = joining("a")
    bench.wait(1.0)
    opened = bench.opened()[-1]
    already = bench.count("rejoin_tried")
    assert already == len(bench.opened())
    bench.do("exchange_connected", opened.exchange)
    bench.wait(5.0)
    assert len(bench.opened()) == bench.count("rejoin_tried") == already, (
        "no retry may start or be counted"
    )
    bench.do("exchange_failed", opened.exchange, DialFailure.RESET)
    bench.wait(10.0)
    assert len(bench.opened()) > already


def test_a_seed_is_not_retried_while_a_join_to_it_is_pending():
    bench = joining("a")
    bench.do("join", address_of("b"), token=7)
    bench.clear()
    bench.wait(5.0)
    assert {each.address for each in bench.opened()} == {address_of("a")}


def test_the_local_address_as_a_seed_sets_no_rejoin_timer():
    bench = joining()
    bench.do("remember_seeds", [address_of("me")])
    assert ("rejoin", 0) not in bench.engine._context.timers


def test_seed_retries_stop_on_leave_and_resume_on_join():
    bench = joining("a")
    bench.do("leave", token=9)
    assert not dials(bench, 5.0)
    bench.do("join", address_of("b"), token=10)
    bench.clear()
    bench.wait(5.0)
    assert address_of("a") in {each.address for each in bench.opened()}


def test_a_long_list_of_remembered_seeds_is_kept_whole(monkeypatch):
    monkeypatch.setattr(rejoin, "SEEDS_MAX", 2)
    bench = joining()
    seeds = [address_of(name) for name in "abc"]
    bench.do("remember_seeds", seeds)
    bench.wait(30.0)
    assert {each.address for each in bench.opened()} == set(seeds)


def test_removed_seeds_are_not_retried():
    """The address of a deleted pod may later belong to another cluster."""
    bench = joining("a")
    bench.do("remember_seeds", [address_of("c")])
    bench.clear()
    bench.wait(30.0)
    assert {each.address for each in bench.opened()} == {address_of("c")}


@pytest.mark.long
def test_the_timer_follows_the_earliest_attempt_as_losses_come_and_go(monkeypatch):
    monkeypatch.setattr(rejoin, "LOST_MAX", 4)
    names = [f"m{number}" for number in range(8)]
    bench = lonely(*names)
    context = bench.engine._context
    attempts = bench.engine._components.rejoin
    rng = random.Random(1)
    for name in rng.choices(names, k=100):
        bench.wait(rng.choice([0, 0, 0.5]))
        attempts.lost(address_of(name), name)
        earliest = min(lost.at for lost in attempts._lost.values())
        expected = max(earliest, context.now + rejoin.SCAN_INTERVAL)
        assert context.timers.deadline(("rejoin", 0)) == expected
