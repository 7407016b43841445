"""Building blocks of the detectors: round-trip times, loss rates, the guard and probe loops."""

from itertools import pairwise

import pytest

from tests.engine.bench import Bench
from tests.engine.detecting import (
    CALM,
    force_probe,
    last_ping,
    probe_targets,
    start_probe,
    watching,
)
from trio_gossip._model.config.settings import Config
from trio_gossip.codec.messages import Ack, Broadcast, Dead, Ping, Suspect
from trio_gossip.engine._detector.probe_round import ProbeRound
from trio_gossip.engine._queue.pace import pace_for
from trio_gossip.engine._turn.health import LOSSY, WEIGHT, LocalFaultGuard, LossEstimate
from trio_gossip.engine._turn.rtt import RoundTrips
from trio_gossip.testing import Simulation

# -- probe timeouts ---------------------------------------------------------------------


def times(**changes):
    return RoundTrips(Config.lan(name="me", **changes))


def test_the_ack_timeout_is_four_round_trips_within_bounds():
    for rtt, timeout in ((0.0, 0.1), (0.001, 0.1), (0.05, 0.2), (0.1, 0.4), (0.4, 0.5), (9.0, 0.5)):
        found = times()
        for _ in range(50):
            found.record("a", rtt)
        assert found.timeout("a", 0) == pytest.approx(timeout, abs=0.01)


def test_jitter_lengthens_the_ack_timeout():
    steady, jumpy = times(), times()
    for number in range(100):
        steady.record("a", 0.04)
        jumpy.record("a", 0.04 + 0.03 * (-1) ** number)
    assert jumpy.timeout("a", 0) > steady.timeout("a", 0) + 0.05


def test_a_rare_slow_ack_does_not_raise_the_default_timeout():
    found = times()
    for number in range(60):
        found.record(f"n{number}", 0.5 if number == 7 else 0.01)
    assert found.timeout("unknown", 0) == pytest.approx(0.1)


@pytest.mark.parametrize(("former", "latest"), [(0.1, 0.05), (0.05, 0.1)])
def test_the_default_timeout_follows_only_recent_round_trips(former, latest):
    found = times()
    for seconds in [former] * 1300 + [latest] * 64:
        found.record("a", seconds)
    assert found.timeout("unknown", 0) == pytest.approx(4 * latest)


def test_bad_health_scales_the_timeout_up_to_four_times_the_ceiling():
    found = times()
    found.record("a", 0.02)
    usual = found.timeout("a", 0)
    assert found.timeout("a", 1) == pytest.approx(2 * usual)
    assert found.timeout("a", 7) == pytest.approx(8 * usual)
    assert found.timeout("a", 1000) == 2.0


def test_the_round_trip_table_evicts_the_least_recently_measured(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._turn.rtt.PEERS_MAX", 2)
    found = times()
    for name, rtt in (("a", 0.1), ("b", 0.1), ("a", 0.1), ("c", 0.001)):
        found.record(name, rtt)
    assert set(found._peers) == {"a", "c"}
    found.forget("a")
    found.forget("a")
    assert set(found._peers) == {"c"}


def test_reaping_a_member_drops_its_round_trip_estimate():
    bench = watching("x", "a", reap_time=0.1, gossip_to_dead_time=0.1)
    ping = force_probe(bench, wide=False)
    bench.receive("x", Ack(ping.sequence))
    peers = bench.engine._context.round_trips._peers
    assert "x" in peers
    bench.receive("a", Dead(1, "x", "a"))
    bench.wait(1.0)
    assert "x" not in peers


# -- the guard --------------------------------------------------------------------------


def test_consecutive_silent_rounds_mark_the_member_isolated():
    guard = LocalFaultGuard(Config.lan(name="me", isolate_after=3))
    for at in (1.0, 2.0):
        guard.silent(at)
        assert not guard.isolated
        assert guard.trusted_at < 0.0
    guard.silent(3.0)
    assert guard.isolated
    assert guard.isolated_since == 1.0
    assert guard.trusted_at == 1.0 + 24.0
    guard.heard()
    assert not guard.isolated
    guard.silent(4.0)
    assert not guard.isolated, "an ack must reset the count of silent rounds"


def test_a_stall_delays_verdicts_by_its_duration_within_bounds():
    guard = LocalFaultGuard(Config.lan(name="me"))
    for seconds, until in ((0.2, -1.0), (0.21, 10.3), (0.5, 10.5), (0.8, 10.8), (60.0, 11.0)):
        guard.hold = -1.0
        guard.stalled(seconds, 10.0)
        assert guard.hold == pytest.approx(until)
    guard.stalled(0.3, 10.1)
    assert guard.hold == 11.0, "a short stall must not shorten an earlier delay"


# -- probe loops ------------------------------------------------------------------------


def test_ring_and_scan_each_probe_once_a_second():
    bench = Bench(**(CALM | {"ring_interval": 1.0}))
    names = [f"n{number}" for number in range(10)]
    bench.know(*names)
    bench.answer(*names)
    bench.wait(5.0)
    bench.clear()
    bench.wait(20.0)
    targets = [ping.target for ping in bench.messages(Ping)]
    assert len(targets) == 40
    usual = max(set(targets), key=targets.count)
    assert targets.count(usual) == 20, "only the ring must probe the successor, once a second"


def test_ring_and_scan_share_one_wake_up():
    bench = Bench(**(CALM | {"ring_interval": 1.0}))
    _waits_between_pings(bench, "a", "b", "c", expected=(0.0, 1.0))


def test_ring_and_scan_alternate_when_there_is_only_one_peer():
    bench = Bench(**(CALM | {"ring_interval": 1.0}))
    _waits_between_pings(bench, "a", expected=(0.5, 0.5))
    _waits_between_pings(bench, "b", "c", expected=(0.0, 1.0))


def _waits_between_pings(bench, *names, expected):
    """Measure the seconds between consecutive pings, which are sent in pairs."""
    bench.know(*names)
    bench.answer(*names)
    bench.wait(3.0)
    times = []
    while len(times) < 9:
        bench.clear()
        bench.wait(0.01)
        times += [bench.now] * len(bench.messages(Ping))
    waits = [after - before for before, after in pairwise(times)]
    for pair in pairwise(waits):
        assert sorted(pair) == pytest.approx(expected, abs=0.02)


def next_of(bench):
    """Return the name of the member that the ring loop would probe next."""
    near = bench.engine._components.detector._is_ring_target
    return bench.engine._context.successors(bench.now, near)[0].member.name


def test_the_ring_skips_members_being_probed_suspected_or_failed():
    bench = watching(*[f"n{number}" for number in range(20)])
    first = next_of(bench)
    start_probe(bench, first)
    second = next_of(bench)
    assert second != first
    bench.receive(first, Ack(last_ping(bench, first).sequence))
    accuser = next(name for name in ("n0", "n1", "n2") if name not in (first, second))
    bench.receive(accuser, Suspect(1, first, accuser))
    assert next_of(bench) == second
    bench.receive(accuser, Dead(1, first, accuser))
    assert next_of(bench) == second


def test_a_tick_is_skipped_and_counted_while_the_last_round_runs():
    bench = Bench(**(CALM | {"rto_ceil": 2.0}))
    bench.know("a", "b", "c", "d", "e", "f")
    bench.wait(10.0)
    assert bench.count("probe_skipped") >= 5
    assert len(probe_targets(bench, ProbeRound)) == 1


def test_after_a_stall_each_loop_probes_once_and_does_not_catch_up():
    bench = Bench(**(CALM | {"ring_interval": 1.0}))
    names = [f"n{number}" for number in range(10)]
    bench.know(*names)
    bench.answer(*names)
    bench.wait(5.0)
    bench.clear()
    bench.now += 100.0
    bench.wait(0.001)
    assert len(bench.messages(Ping)) <= 2
    bench.wait(10.0)
    assert len(bench.messages(Ping)) <= 22


def test_a_late_ack_raises_only_the_timeout_of_its_sender():
    trips = RoundTrips(Config.lan(name="a"))
    for _ in range(64):
        trips.record("near", 0.001)
    assert trips.timeout("far", 0) == 0.1, "an unmeasured member must get the default timeout"
    trips.record("far", 0.2, is_late=True)
    assert trips.timeout("far", 0) == 0.5
    assert trips.timeout("unknown", 0) == 0.1, "a late ack must not change the default"


# -- loss estimation --------------------------------------------------------------------


def test_the_loss_rate_is_a_moving_average():
    losses = LossEstimate()
    assert losses.share == 0.0
    losses.record(lost=True)
    assert losses.share == WEIGHT
    losses.record(lost=False)
    assert losses.share == WEIGHT * (1 - WEIGHT)
    for _ in range(200):
        losses.record(lost=True)
    assert losses.share == pytest.approx(1.0, abs=1e-3)


def test_two_lost_probes_do_not_mark_the_network_lossy():
    losses = LossEstimate()
    assert not losses.record(lost=True)
    assert not losses.record(lost=True)
    assert not losses.is_lossy
    changes = [losses.record(lost=True) for _ in range(4)]
    assert changes.count(True) == 1, "the change must be reported once"
    assert losses.is_lossy
    assert losses.share > LOSSY


@pytest.mark.parametrize(("n", "calm", "lossy"), [(5, 8, 12), (30, 8, 12), (100, 12, 12)])
def test_small_clusters_gossip_more_copies_on_a_lossy_network(n, calm, lossy):
    config = Config.lan(name="a")
    assert pace_for(config, n).copies == calm
    assert pace_for(config, n, lossy=True).copies == lossy
    rounds = Config.lan(name="a", eager_copies=0)
    assert pace_for(rounds, n, lossy=True) == pace_for(rounds, n)


def copies(bench):
    bench.clear()
    bench.do("broadcast", b"x")
    bench.wait(5.0)
    return len(bench.messages(Broadcast))


@pytest.mark.long
def test_lost_probes_raise_the_transmit_floor_and_acks_lower_it():
    bench = Bench(lossy_transmit_floor=12)
    names = [f"n{number}" for number in range(20)]
    bench.know(*names)
    bench.answer(*names)
    bench.wait(30.0)
    assert copies(bench) == 8
    bench.answering.clear()
    bench.wait(20.0)
    assert copies(bench) == 12
    bench.answer(*names)
    bench.wait(90.0)
    assert copies(bench) == 8


@pytest.mark.parametrize(("detector", "seconds"), [("memberlist", 20.0), ("evidence", 3.5)])
def test_a_silent_suspect_does_not_affect_the_loss_rate(detector, seconds):
    bench = Bench(detector=detector, lossy_transmit_floor=12, suspicion_mult=64)
    bench.know("a", "b")
    bench.answer("a", "b")
    bench.wait(10.0)
    bench.answering.clear()
    bench.receive("b", Suspect(1, "a", "b"))
    bench.receive("a", Suspect(1, "b", "a"))
    before = bench.engine._context.losses.share
    bench.wait(seconds)
    assert bench.engine._context.losses.share == before


@pytest.mark.long
def test_a_member_that_crashes_does_not_make_the_network_lossy():
    world = Simulation(1)
    names = [f"n{number:02}" for number in range(10)]
    world.start_converged(names)
    world.run(20.0)
    world.crash("n03")
    for _ in range(60):
        world.run(0.5)
        for process in world.processes.values():
            assert not process.engine._context.losses.is_lossy


@pytest.mark.long
def test_nearly_all_members_detect_25_percent_packet_loss():
    world = Simulation(1, loss=0.25)
    world.start_converged([f"n{number:02}" for number in range(10)])
    world.run(60.0)
    lossy = [process.engine._context.losses.is_lossy for process in world.processes.values()]
    assert sum(lossy) >= 9
