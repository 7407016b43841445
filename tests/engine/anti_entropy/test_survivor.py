"""The only survivor searches for its peers at a steady, bounded rate."""

from __future__ import annotations

import pytest

from tests.engine.bench import NEVER, Bench, address_of
from tests.engine.reaping import ack, pings_to
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._anti_entropy import rejoin


@pytest.fixture(autouse=True)
def _without_backoff_attempts(monkeypatch):
    monkeypatch.setattr(rejoin, "BACKOFF_FACTOR", 1e6)


def survivor(*others, **settings):
    """Return a bench whose seed "a" has failed, and then all its other peers."""
    bench = Bench(push_pull_interval=NEVER, rejoin_interval=NEVER, probe_interval=1.0, **settings)
    bench.know("a", *others)
    bench.do("remember_seeds", [address_of("a")])
    names = ["a", *others]
    for name in names:
        bench.receive(names[-1], Dead(1, name, "me"))
    bench.clear()
    bench.wait(0.5)
    return bench


def test_a_seed_is_tried_in_every_round_and_the_total_is_bounded():
    bench = survivor(*(f"m{number}" for number in range(20)))
    for _ in range(10):
        bench.clear()
        bench.wait(1.0)
        (dial,) = bench.opened()
        assert dial.address == address_of("a")
        bench.do("exchange_failed", dial.exchange, DialFailure.REFUSED)
    assert bench.count("rejoin_tried") == 10 * (1 + rejoin.SEARCH_FANOUT)


def test_a_pending_dial_is_replaced_only_when_the_seed_acks():
    bench = survivor()
    bench.wait(3.0)
    assert (len(bench.opened()), len(pings_to(bench))) == (1, 2)
    ack(bench)
    assert len(bench.opened()) == 2


def test_the_search_ends_in_time():
    bench = survivor()
    bench.wait(2 * rejoin.SEARCH_SECONDS)
    assert bench.count("rejoin_tried") == pytest.approx(rejoin.SEARCH_SECONDS, abs=1)


def test_only_seeds_are_searched_for_beyond_rejoin_memory():
    bench = survivor("b", rejoin_memory=2.5)
    bench.wait(2.0)
    assert bench.count("rejoin_tried") == 2 + 2
    bench.wait(5.0)
    assert bench.count("rejoin_tried") == 7 + 2


def test_the_search_ends_when_there_is_a_peer():
    bench = survivor()
    bench.know("b")
    bench.wait(2.0)
    assert not bench.count("rejoin_tried")


def test_the_search_keeps_one_probe_for_each_address(monkeypatch):
    monkeypatch.setattr(rejoin, "ACK_SECONDS", 5.0)  # several rounds, as with a quick profile
    bench = survivor("b")
    bench.wait(10.0)
    assert bench.engine.statistics().questions == 2
