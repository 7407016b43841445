"""What makes a process believe that another one holds its name, and what ends that belief."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from trio_gossip.codec.messages import Conflict, Dead, IndirectPing, Nack, Ping

TWIN = address_of("twin")
LOST = Conflict("me", TWIN, address_of("me"))
WON = Conflict("me", address_of("me"), TWIN)


@pytest.fixture
def loser():
    bench = Bench()
    bench.know("a", "b")
    bench.receive("a", LOST)
    return bench


@pytest.mark.parametrize(("peer", "holder"), [("a", None), ("b", TWIN)])
def test_only_the_reporters_ping_is_acceptance(loser, peer, holder):
    loser.receive(peer, Ping(1, "me", peer))
    assert loser.engine.name_holder == holder


@pytest.mark.parametrize(("peer", "holder"), [("a", None), ("b", TWIN)])
def test_only_the_reporter_can_reverse_its_report(loser, peer, holder):
    loser.receive(peer, WON)
    assert loser.engine.name_holder == holder


def test_any_peer_but_no_twin_can_accept_once_the_reporter_has_gone(loser):
    loser.receive("a", Dead(100, "a", "a"))
    loser.receive(TWIN, Ping(1, "me", "me"))
    assert loser.engine.name_holder == TWIN
    loser.receive("b", Ping(2, "me", "b"))
    assert loser.engine.name_holder is None


def test_process_does_not_lose_its_name_to_its_former_address():
    bench = Bench()
    bench.know("a")
    bench.do("move", address_of("new"))
    bench.receive("a", Conflict("me", address_of("me"), address_of("new")))
    assert bench.engine.name_holder is None


@pytest.mark.parametrize(("address", "pings"), [(address_of("me"), 1), (TWIN, 0)])
def test_a_reporter_that_is_asked_pings_only_a_process_that_it_accepts(loser, address, pings):
    loser.do("ask_for_acceptance")
    assert not loser.messages(IndirectPing, "b")
    (request,) = loser.messages(IndirectPing, "a")

    reporter = Bench(name="a")
    reporter.receive(address, alive("me", address=address))
    reporter.clear()
    reporter.receive("me", request)
    assert len(reporter.messages(Ping)) == pings
    assert not reporter.messages(Nack)


@pytest.mark.parametrize("news", [WON, Dead(100, "a", "a")], ids=["accepted", "gone"])
def test_nobody_is_asked_without_a_reporter(loser, news):
    loser.receive("a", news)
    loser.do("ask_for_acceptance")
    assert not loser.messages(IndirectPing)
