"""A join whose seed already lists a member with this member's name."""

import pytest

from tests.engine.bench import UNPROBED, Bench, address_of
from tests.engine.exchanging import join, record, table
from tests.engine.reaping import pings_to
from trio_gossip import NameTakenError

ALIVE, SUSPECT, FAILED, LEFT = range(4)


def error_of_join(listed_at, state=ALIVE):
    """Move to a new address, and join a seed that lists the name where pings are acked."""
    bench = Bench()
    bench.do("move", address_of("new"))
    bench.answer(listed_at)
    exchange = join(bench)
    bench.frames_sent(exchange)
    holder = record("me", state=state, address=address_of(listed_at))
    bench.frames(exchange, *table(record("peer"), holder))
    bench.wait(5.0)
    return bench.results[1].error


@pytest.mark.parametrize("listed_at", ["new", "me"], ids=["present address", "former address"])
def test_a_member_does_not_take_itself_for_the_holder_of_its_name(listed_at):
    assert error_of_join(listed_at) is None


def test_a_process_that_responds_at_another_address_holds_the_name():
    assert isinstance(error_of_join("other"), NameTakenError)


def test_a_suspect_that_responds_still_holds_the_name():
    assert isinstance(error_of_join("other", SUSPECT), NameTakenError)


@pytest.mark.parametrize("state", [FAILED, LEFT], ids=["failed", "left"])
def test_a_holder_that_is_gone_has_given_up_the_name(state):
    assert error_of_join("other", state) is None


def test_a_periodic_exchange_does_not_probe_the_holder_of_the_name():
    bench = Bench(**UNPROBED)
    bench.know("peer")
    while not bench.opened():
        bench.wait(1.0)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange)
    bench.frames(exchange, *table(record("peer"), record("me", address=address_of("other"))))
    assert bench.count("sync_done") == 1
    assert not pings_to(bench, "me")
