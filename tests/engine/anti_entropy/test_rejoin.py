"""Rejoining: lost members and seeds are retried until they respond."""

from __future__ import annotations

import pytest

from tests.engine.bench import NEVER, UNPROBED, Bench, address_of, alive
from tests.engine.burying import ack, asked, buried
from tests.engine.exchanging import join, record, table
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import Dead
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


def tries(bench, seconds):
    before = bench.count("rejoin_tried")
    bench.wait(seconds)
    return bench.count("rejoin_tried") - before


# -- members ----------------------------------------------------------------------------


def test_a_lost_member_hears_what_is_held_against_it_and_tables_are_exchanged_when_it_answers():
    bench = buried("a", sought=True)
    bench.wait(60.0)
    assert asked(bench)[-1].messages[0] == Dead(1, "a", "me")
    bench.clear()
    while not asked(bench):
        bench.wait(0.5)
    already = len(bench.opened())
    ack(bench)
    assert [each.address for each in bench.opened()[already:]] == [address_of("a")]


def test_a_lost_member_is_found_wherever_its_answer_comes_from():
    bench = buried("a", sought=True)
    bench.wait(60.0)
    bench.clear()
    while not asked(bench):
        bench.wait(0.5)
    already = len(bench.opened())
    ack(bench, source="elsewhere")
    assert [each.address for each in bench.opened()[already:]] == [address_of("a")]


def test_of_two_members_one_looks_for_the_other_at_once_when_it_has_failed():
    """Most failed members are being restarted, and those without seeds wait to be contacted."""
    assert tries(lonely("c"), 15.0) >= 5


@pytest.mark.long
def test_all_members_together_look_as_often_whatever_their_number():
    counts = []
    for size in (2, 20):
        others = [f"n{number}" for number in range(size - 2)]
        benches = [lonely("c", others=others, seed=seed) for seed in range(400 // size)]
        counts.append(size * sum(tries(bench, 60.0) for bench in benches) / len(benches))
    assert counts == [pytest.approx(48.3, rel=0.2)] * 2, "(sqrt(60) - sqrt(0.25)) / 0.15"


def test_in_the_end_they_look_once_in_each_interval():
    bench = lonely("c", rejoin_interval=5.0)
    bench.wait(3600.0)
    assert tries(bench, 3600.0) == pytest.approx(3600 / 2 / 5.0, rel=0.2)


@pytest.mark.long
def test_with_many_lost_ones_each_is_asked_more_rarely():
    names = [f"n{number}" for number in range(3 * rejoin.SLOWDOWN_SCALE)]
    bench = lonely(*names, rejoin_interval=5.0)
    bench.wait(3600.0)
    assert tries(bench, 600.0) == pytest.approx(len(names) * 600 / 2 / 10.0, rel=0.2)


def test_a_member_is_forgotten_after_a_time():
    bench = lonely("c", rejoin_memory=100.0)
    bench.wait(200.0)
    assert not tries(bench, 1000.0)


def test_who_has_returned_or_left_is_not_looked_for():
    for claim in (alive("c", 2), Dead(1, "c", "c")):
        bench = lonely("c")
        bench.receive("c", claim)
        assert not tries(bench, 10.0)


def test_nobody_is_looked_for_where_a_live_member_is():
    bench = lonely("c")
    bench.receive("c", alive("successor", address=address_of("c")))
    assert not tries(bench, 10.0)


def test_no_more_are_looked_for_than_there_is_room_for(monkeypatch):
    monkeypatch.setattr(rejoin, "LOST_MAX", 3)
    bench = lonely("c", "d", "e", "f")
    bench.wait(60.0)
    assert not asked(bench, "c")
    assert all(asked(bench, name) for name in "def")


def test_of_members_that_were_restarted_together_none_waits_for_another():
    bench = lonely("c", "d")
    bench.receive("c", alive("c", 2))
    bench.wait(5.0)
    assert asked(bench, "d")


def test_where_packets_are_blocked_a_stream_finds_it():
    bench = lonely("c")
    bench.wait(600.0)
    streams, packets = len(bench.opened()), len(asked(bench, "c"))
    assert packets / 14 < streams < packets / 4


# -- seeds ------------------------------------------------------------------------------


def test_who_was_started_before_its_seed_tries_again_at_once():
    """Otherwise processes started together would stay isolated for long if the seed starts last."""
    times = dials(joining("a"), 600.0)
    assert times[0] < 1.0
    assert sum(time < 15.0 for time in times) >= 5
    assert sum(time > 300.0 for time in times) == pytest.approx(300 / 13.0, abs=10)


def test_who_follows_where_a_seed_led_to_a_lost_member_is_found_at_once():
    """A host name or a loopback address leads to members that advertise a different address."""
    bench = joining()
    bench.frames(join(bench, "door"), *table(record("a"), source="a"))
    bench.do("remember_seeds", [address_of("door")])
    bench.clear()
    assert sum(time > 540.0 for time in dials(bench, 600.0)) < 15
    bench.receive("a", Dead(1, "a", "a"))
    assert len(dials(bench, 15.0)) >= 5


def test_many_seeds_cost_no_more_than_a_few():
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


def test_an_exchange_that_has_begun_is_not_disturbed():
    bench = joining("a")
    bench.wait(1.0)
    opened = bench.opened()[-1]
    already = bench.count("rejoin_tried")
    assert already == len(bench.opened())
    bench.do("exchange_connected", opened.exchange)
    bench.wait(5.0)
    assert len(bench.opened()) == bench.count("rejoin_tried") == already, "and no try is counted"
    bench.do("exchange_failed", opened.exchange, DialFailure.RESET)
    bench.wait(10.0)
    assert len(bench.opened()) > already


def test_a_seed_that_the_application_still_dials_is_not_dialled_beside_it():
    bench = joining("a")
    bench.do("join", address_of("b"), token=7)
    bench.clear()
    bench.wait(5.0)
    assert {each.address for each in bench.opened()} == {address_of("a")}


def test_the_own_address_among_the_seeds_is_no_reason_to_wake_up():
    bench = joining()
    bench.do("remember_seeds", [address_of("me")])
    assert ("rejoin", 0) not in bench.engine._context.timers


def test_who_leaves_looks_for_nobody_until_it_is_back():
    bench = joining("a")
    bench.do("leave", token=9)
    assert not dials(bench, 5.0)
    bench.do("join", address_of("b"), token=10)
    bench.clear()
    bench.wait(5.0)
    assert address_of("a") in {each.address for each in bench.opened()}


def test_remembered_seeds_are_bounded_and_the_latest_are_kept(monkeypatch):
    monkeypatch.setattr(rejoin, "SEEDS_MAX", 2)
    bench = joining()
    seeds = [address_of(name) for name in "abc"]
    bench.do("remember_seeds", seeds)
    bench.wait(30.0)
    assert {each.address for each in bench.opened()} == set(seeds[1:])


def test_seeds_that_are_none_any_more_are_left_alone():
    """The address of a deleted pod may later belong to another cluster."""
    bench = joining("a")
    bench.do("remember_seeds", [address_of("c")])
    bench.clear()
    bench.wait(30.0)
    assert {each.address for each in bench.opened()} == {address_of("c")}
