"""A join whose seed already lists a member with this member's name."""

import pytest

from tests.engine.bench import Bench, address_of
from tests.engine.exchanging import join, record, table
from trio_gossip import NameTakenError


def error_of_join(listed_at):
    """Move to a new address, and join a seed that lists the name where pings are acked."""
    bench = Bench()
    bench.do("move", address_of("new"))
    bench.answer(listed_at)
    exchange = join(bench)
    bench.frames_sent(exchange)
    bench.frames(exchange, *table(record("peer"), record("me", address=address_of(listed_at))))
    bench.wait(5.0)
    return bench.results[1].error


@pytest.mark.parametrize("listed_at", ["new", "me"], ids=["present address", "former address"])
def test_a_member_does_not_take_itself_for_the_holder_of_its_name(listed_at):
    assert error_of_join(listed_at) is None


def test_a_process_that_responds_at_another_address_holds_the_name():
    assert isinstance(error_of_join("other"), NameTakenError)
