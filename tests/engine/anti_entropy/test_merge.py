"""Merging the records of members that are already known at the same incarnation."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from tests.engine.exchanging import record
from tests.engine.reaping import accept_table
from trio_gossip.codec.messages import SyncOpen
from trio_gossip.engine._anti_entropy.tables import TableSender


def test_a_table_fills_in_a_missing_life():
    bench = Bench()
    bench.know("a", "b")
    accept_table(bench, record("a", life=7))
    assert bench.member("a").life == 7


@pytest.mark.parametrize("process", [{}, {"life": 7}, {"life": 7, "features": 1}], ids=str)
def test_an_unchanged_record_is_not_counted_as_a_stale_claim(process):
    bench = Bench()
    bench.receive("a", alive("a", **process))
    opening = SyncOpen("a", address_of("a"), joining=False)
    sender = TableSender(opening, [bench.member("a")], chunk=1, cluster=b"")
    bench.frames(bench.accept("a"), *sender.next_frames())
    assert bench.count("sync_answered") == 1
    assert not bench.count("alive_stale")
