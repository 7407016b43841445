"""Whom the probe loops reach, and which ICMP errors use up the allowance for probes."""

import pytest

from tests.engine.bench import Bench
from tests.engine.detecting import (
    CALM,
    OTHERS,
    refuse_packet,
    start_probe,
    suspect_publicly,
    watching,
)
from tests.engine.detector.holding import held
from trio_gossip.codec.messages import Ping
from trio_gossip.engine._detector.scheduler import CLOSED_PORTS_PER_SECOND


def test_without_lifelines_the_scan_gives_no_turns_to_the_successor():
    bench = Bench(**CALM)
    bench.know(*OTHERS)
    bench.answer(*OTHERS)
    bench.wait(2.0 * len(OTHERS))
    targets = [ping.target for ping in bench.messages(Ping)]
    assert max(map(targets.count, OTHERS)) <= 3


def test_the_scan_still_reaches_every_member_while_lifelines_watch_the_successors():
    bench = held(*"abcd")
    bench.wait(24.0)
    assert {ping.target for ping in bench.messages(Ping)} == set("abcd")


def test_a_member_without_peers_wakes_up_only_once_in_each_interval():
    bench = Bench(**CALM)
    bench.wait(5.0)
    wake_up = bench.engine.next_deadline
    bench.wait(wake_up - bench.now)
    assert bench.engine.next_deadline - wake_up == pytest.approx(bench.config.scan_interval)


@pytest.mark.parametrize(
    "occupy",
    [start_probe, lambda bench: suspect_publicly(bench, "x", "a")],
    ids=["probe", "suspect"],
)
def test_icmp_errors_for_a_member_that_is_being_checked_do_not_hide_another_crash(occupy):
    bench = watching("x", "y", "a")
    occupy(bench)
    for _ in range(int(CLOSED_PORTS_PER_SECOND)):
        refuse_packet(bench, "x")
    refuse_packet(bench, "y")
    assert bench.messages(Ping, to="y")
