"""A short run of one member that can be interrupted at any step, with checks for leaks."""

import errno
import warnings

import attrs
import pytest
import trio

from tests.clocks import late_clock
from tests.runtime.world import config_of, seed_of
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import MemberJoined, open_cluster, serve_cluster
from trio_gossip.testing.scheduling import make_scheduling_repeatable
from trio_gossip_transports import MemoryNetwork

PAYLOAD = bytes(200_000)
"""A payload of three times a stream's buffer, so that some steps fall within its sending."""

QUICK = {"leave_linger": 0.1, "stream_timeout": 1.0}


class Counted(WrappedTransport):
    """A transport that counts calls, and raises from call ``dies_at`` on, as if it had died."""

    def __init__(self, inner, dies_at, error):
        super().__init__(inner)
        self.calls = 0
        self.dies_at = dies_at
        self.error = error
        self.streams = []

    def _call(self):
        self.calls += 1
        if self.calls == self.dies_at:
            raise self.error

    def send_packet(self, *arguments):
        self._call()
        self.inner.send_packet(*arguments)

    async def receive_packets(self):
        self._call()
        packets = await self.inner.receive_packets()
        self._call()
        return packets

    def receive_packets_nowait(self):
        self._call()
        return self.inner.receive_packets_nowait()

    def refusals_nowait(self):
        self._call()
        return self.inner.refusals_nowait()

    async def accept_stream(self):
        self._call()
        stream, source = await self.inner.accept_stream()
        self.streams.append(stream)
        return stream, source

    async def open_stream(self, *arguments):
        stream = await self.inner.open_stream(*arguments)
        self.streams.append(stream)
        return stream


class AtStep(trio.abc.Instrument):
    """An instrument that runs an action before a given scheduler step, counted from arming."""

    def __init__(self, step):
        self.steps = 0
        self.step = step
        self.action = None

    def before_task_step(self, task):
        if self.action is not None:
            self.steps += 1
            if self.steps == self.step:
                self.action()


@attrs.define
class Outcome:
    """The result of one run."""

    error: BaseException | None
    cancelled: bool
    steps: int
    calls: int
    asked: int


async def live(transport, how, admit):
    """Run the member that the test interrupts."""
    config = config_of("a", admit=admit, **QUICK)
    if how == "open":
        async with open_cluster(config, transport) as cluster:
            await use(cluster)
    else:
        async with trio.open_nursery() as nursery:
            cluster = await nursery.start(serve_cluster, config, transport)
            await use(cluster)
            await cluster.leave()
            nursery.cancel_scope.cancel()


async def use(cluster):
    with cluster.events() as events:
        await cluster.join([seed_of("b"), "10.0.0.77:1"])
        async for event in events:
            if isinstance(event, MemberJoined):
                break
    cluster.update_meta(b"new")
    cluster.broadcast(b"hello")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.send_reliable, "b", PAYLOAD)
        nursery.start_soon(cluster.ping, "b")
    await trio.sleep(1.5)  # time for both members to send some probes


def run(step=0, *, how="open", action="cancel", call=0, ask=0, error=None):
    """Run the member, and interrupt it at a step, a transport call or an admission hook call.

    Assert that nothing leaked, and return the outcome.
    """
    instrument = AtStep(step)
    fault = error or OSError(errno.EIO, "broken")
    asked = []
    outcome = Outcome(None, False, 0, 0, 0)
    network = MemoryNetwork(seed=7)

    def admit(member):
        asked.append(member.name)
        if len(asked) == ask:
            raise fault
        return True

    async def peer(scope, *, task_status):
        with scope:
            async with network.transport("10.0.0.2") as transport, trio.open_nursery() as nursery:
                cluster = await nursery.start(serve_cluster, config_of("b", **QUICK), transport)
                with cluster.events():  # or it would refuse the reliable message
                    task_status.started(cluster)
                    await trio.sleep_forever()

    async def main():
        tasks_before = trio.lowlevel.current_statistics().tasks_living
        async with trio.open_nursery() as nursery:
            peer_scope = trio.CancelScope()
            b = await nursery.start(peer, peer_scope)
            tasks_of_b = trio.lowlevel.current_statistics().tasks_living
            transport = Counted(network.transport("10.0.0.1"), call, fault)
            async with transport:
                scope = trio.CancelScope()
                instrument.action = scope.cancel if action == "cancel" else peer_scope.cancel
                try:
                    with scope:
                        await live(transport, how, admit if ask else None)
                except Exception as raised:
                    outcome.error = raised
                finally:
                    outcome.steps = instrument.steps
                    instrument.action = None
                outcome.cancelled = scope.cancelled_caught
                # All streams on this side are closed even before the transport closes.
                for stream in transport.streams:
                    with pytest.raises(trio.ClosedResourceError):
                        await stream.receive_some(1)
            outcome.calls = transport.calls
            if not peer_scope.cancel_called:
                # b notices the broken streams, and returns to its earlier state.
                with trio.move_on_after(5):
                    while b.statistics().streams or b.statistics().engine.lifelines:
                        await trio.sleep(0.01)
                assert trio.lowlevel.current_statistics().tasks_living == tasks_of_b
                assert b.local.state == "alive"
            nursery.cancel_scope.cancel()
        assert trio.lowlevel.current_statistics().tasks_living == tasks_before
        for host in ("10.0.0.1", "10.0.0.2"):
            await network.transport(host).aclose()  # the addresses are free again

    make_scheduling_repeatable(step if isinstance(step, int) else 0)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        trio.run(main, clock=late_clock(autojump_threshold=0), instruments=[instrument])
    outcome.asked = len(asked)
    return outcome
