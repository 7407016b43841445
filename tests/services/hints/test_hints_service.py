"""Offers, wants and introductions, without I/O."""

import pytest

from tests.services.hints.homes import Homes
from trio_gossip.services._hints import service, table, wire
from trio_gossip.services._hints.service import OFFER_BURST, RENEW_SECONDS, round_seconds
from trio_gossip.services._hints.wire import OFFER, WANT, Introduction, KeyKind


def test_a_round_grows_with_the_cluster_up_to_a_limit():
    assert [round_seconds(n) for n in (1, 32, 50, 256, 1000, 5000)] == [0, 0, 1, 5.12, 20, 20]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("subscriber", ["m0", "m5"])
def test_an_offer_and_a_want_meet_in_either_order(order, subscriber):
    homes = Homes()
    for name, role in [(subscriber, OFFER), ("m6", WANT)][::order]:
        homes.hint(name, role, "news")
    assert {name: {*names} for name, names in homes.hurried.items() if names} == {
        subscriber: {"m6"}
    }


def test_other_keys_and_kinds_and_a_member_itself_are_no_match():
    homes = Homes()
    homes.hint("m5", OFFER | WANT, "news")
    homes.hint("m6", WANT, "other")
    homes.hint("m6", WANT, "news", kind=KeyKind.ROOM)
    assert not any(homes.hurried.values())


@pytest.mark.parametrize(("dead", "bare"), [({"m0"}, set()), ({"m0", "m1"}, {"m0", "m1"})])
def test_a_dead_home_has_a_twin_and_a_bare_engine_is_no_home(dead, bare):
    homes = Homes()
    homes.dead, homes.bare = dead, bare
    homes.hint("m5", OFFER, "news")
    homes.hint("m6", WANT, "news")
    assert {*homes.hurried["m5"]} == {"m6"}


@pytest.mark.parametrize(
    ("seconds", "is_kept"), [(RENEW_SECONDS, True), (RENEW_SECONDS + 2, False)]
)
def test_a_want_lasts_until_its_renewal(seconds, is_kept):
    homes = Homes()
    homes.hint("m6", WANT, "news")
    homes.now += seconds
    homes.hint("m5", OFFER, "news")
    assert bool(homes.hurried["m5"]) == is_kept


def test_many_keys_share_a_datagram_and_too_many_cause_an_early_round():
    homes = Homes()
    assert homes.hint("m5", OFFER, *map(str, range(OFFER_BURST))) == 2
    assert homes.hint("m6", OFFER, *map(str, range(OFFER_BURST + 1))) == 0
    assert (homes.hurried["m5"], homes.hurried["m6"]) == ([], ["all"])
    assert homes.hosts["m6"].counters["hint_early_round"] == 1


def test_wants_and_the_tables_of_a_home_are_bounded(monkeypatch):
    monkeypatch.setattr(table, "HINTS_MAX", 50)
    homes = Homes()
    homes.hint("m5", WANT, *map(str, range(1000)))
    assert homes.hosts["m5"].counters["hint_dropped"] == 1
    assert len(homes.services["m0"]._wants) == len(homes.services["m0"]._wants._members) == 50
    assert homes.hosts["m0"].counters["hint_dropped"]


def test_introductions_are_rate_limited(monkeypatch):
    monkeypatch.setattr(service, "INTRODUCTION_RATE", 3)
    homes = Homes()
    for number in range(10, 20):
        homes.hint(f"m{number}", OFFER, "news")
    homes.hint("m5", WANT, "news")
    assert sum(map(bool, homes.hurried.values())) == 3
    assert homes.hosts["m0"].counters["hint_dropped"] == 1


def test_a_long_introduction_is_split():
    names = [f"{number}é".ljust(200, "x") for number in range(12)]
    datagrams = list(wire.encode(Introduction(KeyKind.ROOM, names), 500))
    assert max(map(len, datagrams)) <= 500
    assert [name for each in datagrams for name in wire.parse_untrusted(each).names] == names


@pytest.mark.parametrize(
    ("payload", "is_malformed"),
    [(b"", 1), (b"\1\1\1", 1), (b"\2\1\5ab", 1), (b"\2\1\1\xff", 1), (b"\3\1x", 0), (b"\1\7x", 0)],
)
def test_a_malformed_datagram_is_counted_and_one_of_a_later_version_is_not(payload, is_malformed):
    homes = Homes()
    homes.services["m0"].news_untrusted(payload, "m5")
    assert homes.hosts["m0"].counters["hint_malformed"] == is_malformed
    assert homes.settle() == 0
