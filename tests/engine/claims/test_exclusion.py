"""When a member concludes that its peers keep declaring it failed, and when it does not."""

import pytest

from tests.engine.bench import UNPROBED, Bench
from trio_gossip.codec.messages import Dead, Ping
from trio_gossip.engine._claims.exclusion import ACCUSERS_MAX, QUIET_SECONDS, Exclusion
from trio_gossip.engine.outputs import Remark


def declared_at(*times):
    exclusion = Exclusion()
    for now in times:
        exclusion.declared_failed("a", 5, now)
    return exclusion


def test_declarations_must_span_thirty_seconds():
    assert not Exclusion().is_excluded(0)
    assert not declared_at(0, 10, 20, 29).is_excluded(35)
    assert declared_at(0, 10, 20, 30).is_excluded(30)


def test_an_exclusion_ends_when_the_declarations_cease():
    exclusion = declared_at(0, 10, 20, 30)
    assert exclusion.is_excluded(30 + QUIET_SECONDS)
    assert not exclusion.is_excluded(31 + QUIET_SECONDS)


def test_declarations_that_are_far_apart_do_not_add_up():
    assert not declared_at(0, 10, 20, 40, 50).is_excluded(50)


@pytest.mark.parametrize(("incarnation", "is_excluded"), [(4, True), (5, True), (6, False)])
def test_only_an_accepted_refutation_starts_a_new_series(incarnation, is_excluded):
    exclusion = declared_at(0, 10, 20)
    exclusion.declared_failed("b", incarnation, 30)
    assert exclusion.is_excluded(30) is is_excluded


@pytest.mark.parametrize(("peer", "is_excluded"), [("a", False), ("neighbour", True)])
def test_only_the_ping_of_an_accuser_ends_an_exclusion(peer, is_excluded):
    exclusion = declared_at(0, 10, 20, 30)
    exclusion.pinged(peer)
    assert exclusion.is_excluded(30) is is_excluded


def test_only_the_latest_accusers_are_remembered():
    exclusion = declared_at(0, 10, 20)
    for number in range(ACCUSERS_MAX):
        exclusion.declared_failed(f"peer-{number}", 5, 30)
    exclusion.pinged("a")
    assert exclusion.is_excluded(30)


def accused_bench():
    bench = Bench(push_pull_interval=1e6, reap_time=120, **UNPROBED)
    bench.know("a", "b")
    bench.answer("a", "b")
    return bench


def keep_accusing(bench, accuser, *messages):
    for _ in range(5):
        bench.wait(10)
        bench.receive("a", Dead(10, "me", accuser), *messages)


def warnings(bench):
    remarks = [output for output in bench.outputs if isinstance(output, Remark)]
    return {remark.text for remark in remarks if "keep declaring" in remark.text}


def test_an_excluded_member_warns_with_its_address_and_leaves_reached_alone():
    bench = accused_bench()
    reached = bench.engine.reached
    keep_accusing(bench, "a")
    assert "check that h-me:7946 leads to it" in bench.engine.exclusion_advice
    assert warnings(bench) == {bench.engine.exclusion_advice}
    assert bench.engine.reached is reached


@pytest.mark.parametrize("accuser", ["b", "stranger"])
def test_an_accuser_that_is_not_active_does_not_count(accuser):
    bench = accused_bench()
    bench.receive("b", Dead(1, "b", "b"))
    keep_accusing(bench, accuser)
    assert (bench.engine.exclusion_advice, warnings(bench)) == ("", set())


def test_an_accuser_whose_pings_arrive_does_not_count():
    bench = accused_bench()
    keep_accusing(bench, "a", Ping(sequence=1, target="me", source="a"))
    assert (bench.engine.exclusion_advice, warnings(bench)) == ("", set())


def test_a_declaration_that_a_stall_explains_does_not_count():
    bench = Bench()
    bench.know("a")
    bench.answer("a")
    for _ in range(20):
        bench.now += 5
        bench.receive("a", Dead(10, "me", "a"))
        bench.wait(5)
    assert bench.count("stalled") == 20
    assert (bench.engine.exclusion_advice, warnings(bench)) == ("", set())
