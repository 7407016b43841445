"""No wait outlasts a member's stop, even in the cleanup of one of its own jobs or handlers."""

import random
from contextlib import asynccontextmanager, nullcontext, suppress

import pytest
import trio

from tests.api.waits import WAITS, list_public_waits, wait_in_task, write_unconfirmed
from tests.clocks import late_clock
from tests.drivers import driver_of
from tests.runtime.world import config_of
from trio_gossip import (
    ClusterStoppedError,
    GossipError,
    JoinError,
    TransportWrapper,
    open_cluster,
    serve_cluster,
)
from trio_gossip._bootstrap.first_join import first_join
from trio_gossip._runtime.stop_timer import WAKE_SECONDS
from trio_gossip.testing.scheduling import repeatable_scheduling
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork

KEY = Key.generate()
HANG_SECONDS = 100
"""Virtual seconds after which a shielded cleanup gives up, so that a hang only fails its test."""


class Breakable(TransportWrapper):
    """A transport that fails on request, and that cannot resolve two names."""

    def __init__(self, inner):
        super().__init__(inner)
        self.broken = trio.Event()
        self.late_lookups = 0

    async def accept_stream(self):
        async with trio.open_nursery() as nursery:

            async def interrupt():
                await self.broken.wait()
                nursery.cancel_scope.cancel()

            nursery.start_soon(interrupt)
            accepted = await super().accept_stream()
            nursery.cancel_scope.cancel()
            return accepted
        raise OSError("the network is down")

    async def resolve(self, address):
        if address.host == "slow.example":
            await trio.sleep_forever()
        if address.host == "missing.example":
            if self.broken.is_set():
                self.late_lookups += 1
            raise OSError("no such name")
        return await super().resolve(address)


async def forever(*_):
    await trio.sleep_forever()


async def endless(_):
    yield b"item"
    await trio.sleep_forever()


class Scene:
    """The member "a", which the test stops, and its peer "b"."""

    def __init__(self, nursery):
        self.nursery = nursery
        self.network = MemoryNetwork(seed=0)
        self.transport = Breakable(self._encrypted("10.0.0.1"))
        self.stopped = trio.Event()
        self.a = None
        self.b = None

    def _encrypted(self, host):
        return EncryptedTransport(self.network.transport(host), Keyring([KEY]))

    async def start_peer(self):
        config = config_of("b", tags={"role": "b"})
        self.b = await self.nursery.start(serve_cluster, config, self._encrypted("10.0.0.2"))
        self.b.answers("forever")(forever)
        self.b.answers("endless")(endless)
        self.b.add_cron("report", "0 3 1 7 *", forever)
        self.b.expiring("map", ttl=60)

    @asynccontextmanager
    async def member(self):
        await self.start_peer()
        with self.b.subscribe("topic"):
            async with open_cluster(config_of("a", drain_timeout=1.0), self.transport) as self.a:
                driver_of(self.a).nursery.start_soon(self._notice_stop)
                await self.a.join([self.b.local.address])
                write_unconfirmed(self.a)
                yield self.a

    async def _notice_stop(self):
        try:
            await trio.sleep_forever()
        finally:
            self.stopped.set()

    async def start_shielded(self, owner, function):
        """Start a function in a job or a handler of "a", where no cancellation reaches it."""
        began = trio.Event()

        async def work(*_):
            with trio.CancelScope(shield=True), trio.move_on_after(HANG_SECONDS):
                began.set()
                await function()

        async def call():
            with suppress(GossipError):
                await self.b.ask("a", "work")

        if owner == "job":
            self.a.add_singleton("work", work)
        else:
            self.a.answers("work")(work)
            self.nursery.start_soon(call)
        await began.wait()

    async def clean_up_slowly(self):
        await self.stopped.wait()
        await trio.sleep(5)


@pytest.fixture
def scene(nursery):
    return Scene(nursery)


def test_the_table_has_every_public_wait():
    assert set(WAITS) == list_public_waits(), (
        "in tests/api/waits.py, give each method that waits a call in WAITS, "
        "or list it in RETURN_AT_ONCE if it cannot wait"
    )


async def find_late_waits(scene, *, owner, how, names, begin, is_cut=False):
    """Make each call once ``begin`` returns, stop the member, and return the calls that go on."""
    pending = set(names)
    late = None

    async def wait(name):
        await begin()
        with suppress(GossipError):
            await wait_in_task(name, scene.a)
        pending.remove(name)

    async def wait_for_all():
        nonlocal late
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(wait, name)
            await scene.stopped.wait()
            await trio.sleep(1.2 * WAKE_SECONDS)
            late = sorted(pending)

    with pytest.raises(OSError, match="network is down") if how == "fails" else nullcontext():
        async with scene.member() as a:
            await scene.start_shielded(owner, wait_for_all)
            if is_cut:
                scene.network.set_faults(latency=60)
            write_unconfirmed(a)
            await trio.sleep(0.1)
            if how == "fails":
                scene.transport.broken.set()
                await trio.sleep_forever()
    return late


@pytest.mark.long
@pytest.mark.parametrize(
    ("moment", "owner", "how"),
    [
        ("before the stop", "job", "ends"),
        ("before the stop", "handler", "fails"),
        ("at the stop", "job", "fails"),
        ("at the stop", "handler", "ends"),
        ("after the wake-up", "job", "ends"),
        ("after the wake-up", "handler", "fails"),
    ],
)
async def test_every_wait_ends_soon_after_the_stop(scene, moment, owner, how):
    async def begin():
        if moment == "before the stop":
            await trio.sleep(0.05)
            return
        await scene.stopped.wait()
        if moment == "after the wake-up":
            await trio.sleep(1.1 * WAKE_SECONDS)

    assert await find_late_waits(scene, owner=owner, how=how, names=WAITS, begin=begin) == []


@pytest.mark.history(12, quick=0)
async def test_waits_end_however_far_they_have_got(scene, gossip_seed):
    rng = random.Random(gossip_seed)

    async def begin():
        await trio.sleep(0.1 - rng.choice([0, 0.001, 0.005, 0.1]) * rng.random())

    with repeatable_scheduling(gossip_seed):
        late = await find_late_waits(
            scene,
            owner=rng.choice(["job", "handler"]),
            how=rng.choice(["ends", "fails", "fails"]),
            names=rng.sample(list(WAITS), len(WAITS) // 2),
            begin=begin,
            is_cut=rng.random() < 0.5,
        )
    assert late == []


@pytest.mark.long
async def test_a_join_that_waits_for_dns_ends_too(scene, monkeypatch):
    monkeypatch.setitem(WAITS, "lookup", lambda a: a.join(["slow.example"]))
    begin = trio.lowlevel.checkpoint
    late = await find_late_waits(scene, owner="job", how="fails", names=["lookup"], begin=begin)
    assert late == []


@pytest.mark.long
@pytest.mark.parametrize("owner", ["job", "handler"])
async def test_a_cleanup_that_waits_for_something_else_is_awaited(scene, owner):
    cleaned = trio.Event()

    async def clean_up():
        await scene.clean_up_slowly()
        cleaned.set()

    async with scene.member():
        await scene.start_shielded(owner, clean_up)
    assert cleaned.is_set()


@pytest.mark.long
@pytest.mark.parametrize("owner", ["job", "handler"])
@pytest.mark.parametrize("name", ["Cluster.events", "Cluster.wait_member", "Cluster.ask"])
async def test_a_failed_transport_cancels_the_block_despite_a_slow_cleanup(
    scene, name, owner, caplog
):
    async def program():
        async with scene.member() as a:
            await scene.start_shielded(owner, scene.clean_up_slowly)
            scene.transport.broken.set()
            await wait_in_task(name, a)
            raise AssertionError("the block went on")

    with pytest.raises(OSError, match="network is down"):
        await program()
    assert "while its block was being cancelled" not in caplog.text


@pytest.mark.long
async def test_a_block_that_has_caught_the_error_of_a_turn_is_not_cancelled_silently(scene):
    def interrupted(now):
        raise MemoryError

    async def program():
        async with scene.member() as a:
            await scene.start_shielded("job", scene.clean_up_slowly)
            with suppress(MemoryError):
                driver_of(a).turn(interrupted)
            await a.wait_member("nobody")

    with pytest.raises(ClusterStoppedError):
        await program()


@pytest.mark.long
async def test_a_stop_without_a_slow_cleanup_does_not_wait_for_the_timer(scene, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.stop_timer.WAKE_SECONDS", HANG_SECONDS)
    with trio.move_on_after(HANG_SECONDS) as patience:
        async with scene.member():
            pass
    assert not patience.cancel_called


@pytest.mark.long
async def test_a_slow_cleanup_is_not_blamed_on_a_thread(scene, caplog):
    async with scene.member():
        await scene.start_shielded("job", trio.sleep_forever)
    assert "still runs; it ignores the cancellation, or waits in a cleanup" in caplog.text
    assert "thread" not in caplog.text


@pytest.mark.long
async def test_a_job_that_is_stuck_in_a_thread_gets_the_advice_for_threads(scene, caplog):
    async with scene.member() as a:
        driver_of(a).features.jobs.reports.stuck("work", is_in_thread=True)
    assert "still runs; a thread must check current_job()" in caplog.text


@pytest.mark.long
async def test_a_failed_member_stops_retrying_its_seeds_during_a_slow_cleanup(scene):
    async def program():
        async with scene.member() as a:
            with suppress(JoinError):
                await a.join(["missing.example"])
            await scene.start_shielded("job", trio.sleep_forever)
            scene.transport.broken.set()
            await trio.sleep_forever()

    with pytest.raises(OSError, match="network is down"):
        await program()
    assert scene.transport.late_lookups == 0


@pytest.mark.long
async def test_a_failed_member_without_a_block_stops_retrying_its_seeds_too(scene):
    async def serve(task_status):
        with pytest.raises(OSError, match="network is down"):
            await serve_cluster(config_of("a"), scene.transport, task_status=task_status)

    async with trio.open_nursery() as nursery:
        scene.a = await nursery.start(serve)
        with suppress(JoinError):
            await scene.a.join(["missing.example"])
        await scene.start_shielded("job", trio.sleep_forever)
        scene.transport.broken.set()
    assert scene.transport.late_lookups == 0


@pytest.mark.long
async def test_serve_cluster_raises_the_bare_error_after_the_program_has_cancelled_it(
    scene, caplog
):
    async def serve(task_status):
        with pytest.raises(OSError, match="network is down"):
            await serve_cluster(config_of("a"), scene.transport, task_status=task_status)

    async with trio.open_nursery() as nursery:
        scene.a = await nursery.start(serve)
        await scene.start_shielded("job", trio.sleep_forever)
        scene.transport.broken.set()
        await wait_in_task("Cluster.events", scene.a)
        nursery.cancel_scope.cancel()
    assert "the member crashed while" in caplog.text


@pytest.mark.long
async def test_a_stopped_member_does_not_promise_to_offer_a_job_again(scene, caplog):
    async with scene.member() as a:
        await scene.start_shielded("job", lambda: a.wait_member("nobody"))
    assert "the job 'work' raised an error after its member had stopped" in caplog.text


@pytest.mark.long
async def test_a_running_member_does_not_blame_the_error_of_a_job_on_a_stop(scene, caplog):
    async def fail():
        raise ValueError("no")

    async with scene.member():
        await scene.start_shielded("job", fail)
    assert "raised an error" in caplog.text
    assert "had stopped" not in caplog.text


async def test_a_member_can_be_cancelled_before_it_has_started(scene):
    with trio.CancelScope() as scope:
        scope.cancel()
        await serve_cluster(config_of("a"), scene.transport)
    assert scope.cancelled_caught


@pytest.mark.long
async def test_a_task_of_the_member_that_outlives_its_nursery_opens_no_connection(scene):
    """The search for the cluster has a nursery of its own, and may be about to ask its peers."""
    async with scene.member() as a:
        pass
    with pytest.raises(ClusterStoppedError):
        await driver_of(a).features.rpc_client.ask(scene.b.local, "forever", b"")
    with pytest.raises(ClusterStoppedError):
        await first_join(a, ["10.0.0.2"], pytest.fail)


@pytest.mark.history(6, quick=0)
def test_calls_that_begin_while_a_member_is_cancelled_raise_only_its_own_errors(gossip_seed):
    async def wait(name, member, steps):
        for _ in range(steps):
            await trio.lowlevel.checkpoint()
        with suppress(GossipError):
            await wait_in_task(name, member)

    async def main():
        rng = random.Random(gossip_seed)
        async with trio.open_nursery() as nursery:
            scene = Scene(nursery)
            await scene.start_peer()
            with trio.fail_after(HANG_SECONDS):
                async with trio.open_nursery() as calls, trio.open_nursery() as serving:
                    a = await serving.start(serve_cluster, config_of("a"), scene.transport)
                    await a.join([scene.b.local.address])
                    for name in WAITS:
                        calls.start_soon(wait, name, a, rng.randrange(8))
                    for _ in range(4):
                        await trio.lowlevel.checkpoint()
                    serving.cancel_scope.cancel()
            nursery.cancel_scope.cancel()

    with repeatable_scheduling(gossip_seed):
        trio.run(main, clock=late_clock(autojump_threshold=0))
