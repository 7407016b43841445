"""A name that may come from DNS's cache delays readiness, but no call of the program."""

from contextlib import AsyncExitStack, suppress

import pytest
import trio

from trio_gossip import JoinError, open_member
from trio_gossip.testing import GossipNetwork

pytestmark = pytest.mark.long

OWN = "10.0.0.9"
LIVE = "10.0.0.3"
GONE = ("10.0.0.1", "10.0.0.2")
POD = {"cluster": "shop", "join": ["pods:7946"], "start_timeout": 0.1}
"""The arguments of a pod whose block begins during the wait for DNS."""


async def serve(_name):
    async with open_member(**POD):
        await trio.sleep_forever()


def measure(listed, *, later=(), awaits_ready=True, scene="alone"):
    """Return the seconds that each step of a new pod takes. DNS gives ``later`` after 15 s."""
    net = GossipNetwork(1)
    seconds = {}
    ended = trio.Event()

    async def program(_name):
        start = net.now

        def record(step):
            seconds[step] = net.now - start - sum(seconds.values())

        async with open_member(**POD) as member:
            record("open_member")
            member.publish("news", b"hello")
            await member.flush_topics()
            record("flush_topics")
            with suppress(JoinError):
                await member.join(["pods:7946"])
            record("join")
            member.broadcast(b"bye")
            if later:
                await trio.sleep_until(start + 15)
                net.set_name("pods", *later)
            if awaits_ready:
                await member.wait_ready()
            record("ready")
        record("exit")
        ended.set()

    async def main():
        for host in (OWN, *GONE):
            net.add_host(host)
        net.set_name("pods", *listed)
        async with AsyncExitStack() as stack:
            if scene == "silent seeds":
                for host in GONE:
                    net.isolate(host)
            if scene == "second worker":
                await stack.enter_async_context(net.programs(serve, "first", host=OWN))
            await stack.enter_async_context(net.programs(program, "new", host=OWN))
            await ended.wait()

    net.run(main)
    return seconds


@pytest.mark.parametrize("scene", ["alone", "silent seeds", "second worker"])
def test_a_stale_name_delays_no_call(scene):
    usual = measure(GONE[:1], awaits_ready=False, scene=scene)
    stale = measure(GONE, awaits_ready=False, scene=scene)
    for call in ("flush_topics", "join", "exit"):
        assert stale[call] <= usual[call] + 0.1, call


@pytest.mark.parametrize(
    ("names", "are_seeds_silent"), [(["first"], True), (["first", "second"], False)]
)
def test_founders_serve_calls_while_they_wait(names, are_seeds_silent):
    net = GossipNetwork(1)

    async def program(_name):
        async with open_member(**POD) as member:
            member.shared.set("greeting", b"hi")
            member.expiring("revoked", ttl=600).set("token", b"")

            @member.answers("greet")
            async def greet(_question):
                return b"hi"

            await trio.sleep_forever()

    async def main():
        for host in (OWN, *GONE):
            net.add_host(host)
        if are_seeds_silent:
            for host in GONE:
                net.isolate(host)
        net.set_name("pods", *GONE)
        async with net.programs(program, *names, host=OWN) as workers:
            await trio.sleep(15)
            for worker in workers:
                await worker.ask_any(None, "greet", b"", timeout=0.1)
                await worker.ask_owner("key", "greet", b"", timeout=0.1)
                assert not worker.is_ready

    net.run(main)


@pytest.mark.parametrize(("scope", "waits"), [("state", False), ("shared", True)])
def test_only_a_shared_write_delays_the_leave(scope, waits):
    net = GossipNetwork(1)

    async def main():
        for host in (OWN, *GONE):
            net.add_host(host)
        net.set_name("pods", *GONE)
        async with net.programs(serve, "new", host=OWN) as (member,):
            getattr(member, scope).set("load", b"1")
            start = net.now
            await member.leave()
            assert (net.now - start > 1) is waits

    net.run(main)


def test_readiness_waits_once_and_the_log_says_why(caplog):
    assert 29 < measure(GONE)["ready"] < 31
    assert caplog.text.count("may be out of date") == 1


def test_an_answer_with_the_own_host_ends_the_wait():
    assert 14.5 < measure(GONE, later=(OWN, *GONE))["ready"] < 18


@pytest.mark.parametrize("listed", [GONE[:1], (OWN, *GONE)])
def test_other_names_do_not_delay_readiness(listed):
    assert measure(listed)["ready"] < 1


@pytest.mark.parametrize(("cache_seconds", "exits"), [(3, True), (3, False), (29.9, False)])
def test_a_fresh_answer_leads_to_the_cluster_and_no_write_is_lost(cache_seconds, exits):
    net = GossipNetwork(1)
    ended = trio.Event()

    async def program(_name):
        async with open_member(**POD) as member:
            member.shared.set_json("new", 2)
            if not exits:
                await member.wait_ready()
                assert member.shared.get_json("old") == 1
        ended.set()

    async def main():
        for host in (OWN, LIVE, *GONE):
            net.add_host(host)
        net.set_name("pods", LIVE)
        async with net.programs(serve, "old", host=LIVE) as (old,):
            old.shared.set_json("old", 1)
            net.set_name("pods", *GONE)
            expires_at = net.now + cache_seconds
            async with net.programs(program, "new", host=OWN):
                await trio.sleep_until(expires_at)
                net.set_name("pods", LIVE)
                await ended.wait()
            assert old.shared.get_json("new") == 2

    net.run(main)


def test_expiring_keys_delay_no_flush_and_are_exchanged_before_readiness():
    net = GossipNetwork(1)
    seconds = {}
    flushed = trio.Event()

    async def program(name):
        async with open_member(**POD) as member:
            opened = net.now
            revoked = member.expiring("revoked", ttl=600)
            revoked.set(name, b"")
            if name == "second":
                assert await revoked.flush() == ()
                seconds[name] = net.now - opened
                flushed.set()
            await trio.sleep_forever()

    async def main():
        for host in (OWN, LIVE, *GONE):
            net.add_host(host)
        net.set_name("pods", LIVE)
        async with net.programs(program, "old", host=LIVE):
            net.set_name("pods", *GONE)
            async with AsyncExitStack() as stack:
                workers = []
                for name in ("first", "second"):
                    await trio.sleep(3)
                    programs = net.programs(program, name, host=OWN)
                    workers += await stack.enter_async_context(programs)
                await flushed.wait()
                assert seconds["second"] < 0.5
                net.set_name("pods", LIVE)
                for worker in workers:
                    await worker.wait_ready()
                    assert worker.expiring("revoked", ttl=600).get("old") == b""

    net.run(main)


@pytest.mark.parametrize(
    ("neighbour_age", "busy_seconds", "ready_after"), [(50, 0, 0), (50, 1.5, 1.5), (10, 0, 20)]
)
def test_a_worker_waits_only_until_a_neighbour_is_established(
    neighbour_age, busy_seconds, ready_after, caplog
):
    net = GossipNetwork(1)

    async def resume(pause):
        await trio.sleep(busy_seconds)
        pause.end()

    async def main():
        for host in (OWN, *GONE):
            net.add_host(host)
        net.set_name("pods", *GONE)
        async with net.programs(serve, "first", host=OWN), trio.open_nursery() as nursery:
            await trio.sleep(neighbour_age)
            caplog.clear()
            start = net.now
            nursery.start_soon(resume, net.pause("first"))
            async with net.programs(serve, "second", host=OWN) as (second,):
                await second.wait_ready()
                assert net.now - start == pytest.approx(ready_after, abs=2)

    net.run(main)
    if not busy_seconds:
        assert ("may be out of date" in caplog.text) == (ready_after > 0)
