"""Incoming exchanges from unknown members: which are refused, and which refusals are logged."""

import pytest

from tests.engine.bench import Bench
from tests.engine.exchanging import record, refusal_of, table
from trio_gossip._model.failures import RefusalReason
from trio_gossip.codec._native.fields import cluster_mark
from trio_gossip.engine import Remark


def visit(bench, cluster, *, joining):
    """Receive the table of a lone member of ``cluster``, and return the exchange."""
    frames = table(record("peer"), joining=joining)
    frames[-1].cluster = cluster_mark(cluster)
    exchange = bench.accept()
    bench.frames(exchange, *frames)
    return exchange


def logged_topics(bench):
    return [output.topic for output in bench.outputs if isinstance(output, Remark)]


def test_a_join_from_the_same_cluster_is_accepted():
    bench = Bench(cluster="blue")
    visit(bench, "blue", joining=True)
    assert bench.member("peer").is_active


def test_a_member_that_accepts_no_joins_refuses_and_logs_one():
    bench = Bench(cluster="blue", accept_joins=False)
    exchange = visit(bench, "blue", joining=True)
    assert refusal_of(bench, exchange).reason == RefusalReason.NOT_ADMITTED
    assert logged_topics(bench) == ["cluster"]


@pytest.mark.parametrize("joining", [True, False])
def test_a_table_from_another_cluster_is_refused_and_logged(joining):
    bench = Bench(cluster="blue")
    exchange = visit(bench, "green", joining=joining)
    assert refusal_of(bench, exchange).reason == RefusalReason.NOT_ADMITTED
    assert logged_topics(bench) == ["cluster"]


def test_a_retry_for_the_previous_member_at_this_address_is_counted_but_not_logged():
    bench = Bench(cluster="blue")
    visit(bench, "blue", joining=False)
    assert bench.count("refused_cluster") == 1
    assert not logged_topics(bench)
