"""The network evidence that the driver passes to the engine, and its measurement of lag."""

import pytest
import trio

from tests.clocks import START
from tests.drivers import driver_of
from tests.runtime.world import host_of, seed_of
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import Address, JoinError
from trio_gossip._runtime import streams as streams_module
from trio_gossip._runtime.driver import REFUSALS_PER_SECOND
from trio_gossip._runtime.loop_lag import Lag, LagMeter
from trio_gossip.transport import Refused, abort_stream
from trio_gossip_transports import EncryptedTransport, Key, Keyring

# -- streams ---------------------------------------------------------------------------------------


def spy(cluster, *names):
    """Return a list that records calls to the named engine methods, in order."""
    engine = driver_of(cluster).engine
    calls = []

    def watched(name):
        real = getattr(engine, name)

        def call(*arguments, **options):
            calls.append(name)
            return real(*arguments, **options)

        return call

    for name in names:
        setattr(engine, name, watched(name))
    return calls


STEPS = ("exchange_connected", "exchange_opened", "exchange_failed")


async def test_a_stream_with_a_stalled_handshake_is_connected_but_not_opened(world):
    ring = Keyring([Key.generate()])
    sealed = EncryptedTransport(world.network.transport(host_of("a")), ring, b"test")
    a = await world.start("a", transport=sealed)
    calls = spy(a, *STEPS)
    async with world.network.transport(host_of("b")):  # accepts streams but never responds
        with trio.move_on_after(3):
            await a.join([seed_of("b")])
    assert calls[0] == "exchange_connected"
    assert "exchange_opened" not in calls


async def test_a_stream_to_a_closed_port_is_never_reported_as_connected(world):
    a = await world.start("a")
    calls = spy(a, *STEPS)
    with pytest.raises(JoinError):
        await a.join([seed_of("b")])
    assert set(calls) == {"exchange_failed"}


@pytest.mark.long
async def test_a_stream_without_a_handshake_is_connected_and_open_at_once(world):
    a, _ = [await world.start(name) for name in "ab"]
    calls = spy(a, *STEPS)
    await a.join([seed_of("b")])
    assert calls[:2] == ["exchange_connected", "exchange_opened"]


@pytest.mark.long
async def test_probe_streams_are_aborted_and_the_responder_counts_no_error(world, monkeypatch):
    aborted = []

    async def abort(stream):
        aborted.append(stream)
        await abort_stream(stream)

    monkeypatch.setattr(streams_module, "abort_stream", abort)
    a, b = await world.cluster_of("ab")
    world.network.set_faults(loss=1.0)  # affects only datagrams
    await trio.sleep(20)
    acked = a.statistics().engine.counters["probe_acked_by_stream"]
    assert acked > 5
    assert len(aborted) >= acked
    assert a.statistics().streams == b.statistics().streams == 0
    wrong = ("frame_", "dial_", "exchange_")
    assert [name for name in b.statistics().engine.counters if name.startswith(wrong)] == []


# -- refusals --------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("wanted", [True, False])
async def test_port_closed_errors_reach_the_engine_only_with_kernel_evidence(world, wanted):
    a, _ = await world.cluster_of("ab", kernel_evidence=wanted)
    await world.kill("b")
    await trio.sleep(5)
    counters = a.statistics().engine.counters
    assert ("packet_refused" in counters) is wanted
    assert world.lives["a"].transport.refusals_nowait() == [], "the errors must always be drained"


async def test_a_port_closed_error_reaches_the_engine_immediately(world):
    a = await world.start("a")
    calls = spy(a, "packet_refused")
    await trio.sleep(0.5)
    world.lives["a"].transport.send_packet(b"x", Address("10.0.0.9", 7946))
    for _ in range(2):  # one round trip, rounded as the network rounds each way
        await trio.sleep(0.0005)
    await trio.testing.wait_all_tasks_blocked()
    assert calls == ["packet_refused"]


class Refusing(WrappedTransport):
    """A transport that reports the port-closed errors that the test supplies."""

    fake_errors = ()

    def refusals_nowait(self):
        fake_errors, self.fake_errors = self.fake_errors, ()
        return [*self.inner.refusals_nowait(), *fake_errors]


async def test_a_flood_of_port_closed_errors_is_rate_limited_and_counted(world):
    transport = Refusing(world.network.transport(host_of("a")))
    a = await world.start("a", transport=transport)
    number = int(3 * REFUSALS_PER_SECOND)
    transport.fake_errors = tuple(
        Refused(Address("10.9.9.9", port)) for port in range(1, number + 1)
    )
    transport.send_packet(b"x", transport.local_address)  # wakes the run loop
    await trio.sleep(0.01)
    statistics = a.statistics()
    assert statistics.engine.counters["packet_refused_stranger"] == REFUSALS_PER_SECOND
    assert statistics.refusals_dropped == 2 * REFUSALS_PER_SECOND


# -- event loop lag --------------------------------------------------------------------------------


class ManualClock:
    """A clock that the test advances manually."""

    now = START

    def __call__(self):
        return self.now


@pytest.mark.long
async def test_blocking_the_loop_between_two_deadlines_is_measured_as_lag(world):
    a = await world.start("a")
    clock = ManualClock()
    driver_of(a).lag._meter._clock = clock
    await trio.sleep(1)  # skip the pass in which the clock was replaced
    driver_of(a).lag.longest = driver_of(a).lag._meter.least_longest = 0.0
    driver_of(a).lag._meter.smoothed = 0.0
    await trio.sleep(10)
    lag = a.statistics().loop_lag
    assert (lag.last, lag.smoothed, lag.longest) == (0.0, 0.0, 0.0)
    assert lag.passes > 5
    clock.now += 0.5  # as if this task had blocked the loop
    await trio.lowlevel.checkpoint()
    lag = a.statistics().loop_lag
    assert (lag.last, lag.smoothed, lag.longest) == (0.5, 0.5 / 16, 0.5)
    assert a.statistics().engine.stalls == 0, "lag that misses no deadline is not a stall"
    await trio.sleep(100)
    lag = a.statistics().loop_lag
    assert (lag.last, lag.longest) == (0.0, 0.5)
    assert 0.0 < lag.smoothed < 0.001


def test_a_process_pause_during_an_io_wait_is_measured_as_lag():
    clock = ManualClock()
    meter = LagMeter(clock)
    meter.readers.append(reader := Lag())
    meter.before_io_wait(1.0)  # starts mid-pass, so the start of the pass is unknown
    assert meter.passes == 0
    clock.now += 0.25
    meter.after_io_wait(1.0)  # an event arrived before the timeout
    meter.before_io_wait(0.5)
    assert (meter.last, meter.passes) == (0.0, 1)
    clock.now += 2.5
    meter.after_io_wait(0.5)
    clock.now += 0.125
    meter.before_io_wait(1.0)
    assert (meter.last, meter.smoothed, meter.passes) == (2.125, 2.125 / 16, 2)
    assert reader.longest == 2.125


def test_a_meter_started_during_an_io_wait_reports_no_lag():
    clock = ManualClock()
    meter = LagMeter(clock)
    meter.after_io_wait(5.0)
    meter.before_io_wait(1.0)
    assert (meter.last, meter.passes) == (0.0, 1)


@pytest.mark.long
async def test_clusters_on_one_loop_share_a_meter_but_not_their_longest_lag(world):
    a = await world.start("a")
    meter = driver_of(a).lag._meter
    clock = ManualClock()
    meter._clock = clock
    await trio.sleep(1)
    clock.now += 0.5
    await trio.lowlevel.checkpoint()
    b = await world.start("b")
    assert driver_of(b).lag._meter is meter
    clock.now += 0.25
    await trio.lowlevel.checkpoint()
    assert b.statistics().loop_lag.longest == 0.25
    assert a.statistics().loop_lag.longest >= 0.5
    assert b.statistics().loop_lag.passes < a.statistics().loop_lag.passes
    await world.kill("a")
    passes = b.statistics().loop_lag.passes
    await trio.sleep(10)
    assert b.statistics().loop_lag.passes > passes, "the meter must keep running for b"


async def test_the_lag_meter_stops_with_the_cluster(world):
    a = await world.start("a")
    await trio.sleep(1)
    await world.kill("a")
    passes = a.statistics().loop_lag.passes
    assert passes
    await trio.sleep(10)
    assert a.statistics().loop_lag.passes == passes
