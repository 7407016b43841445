"""A rotation by the manual, under traffic, logs nothing that suggests an intruder."""

import logging
import re
from contextlib import suppress

import pytest
import trio

from trio_gossip import GossipError, Key, Keyring, open_member

pytestmark = pytest.mark.long

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)
NAMES = ("a", "b", "c")
GRACE = 8.0


async def echo(question):
    return question.payload


async def keep_busy(cluster):
    """Call, publish, subscribe and run a job, so that each kind of connection is in use."""

    async def read(messages):
        async for _ in messages:
            pass

    cluster.answers("echo")(echo)
    cluster.add_singleton("leader", trio.sleep_forever)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read, cluster.subscribe("news"))
        while True:
            for member in cluster.members():
                cluster.publish("news", b"item")
                with suppress(GossipError):  # the member is restarting
                    await cluster.ask(member.name, "echo", b"")
            await trio.sleep(0.1)


def warnings_in(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize("leaked", [None, False, True], ids=["routine", "grace", "leaked"])
async def test_a_rotation_by_commands_logs_no_warning(gossip_network, caplog, leaked):
    keyring = Keyring([OLD], grace=GRACE, clock=trio.current_time)
    async with (
        gossip_network.clusters(*NAMES, keyring=keyring) as clusters,
        trio.open_nursery() as nursery,
    ):
        gossip_network.set_faults(latency=0.02)
        for cluster in clusters:
            nursery.start_soon(keep_busy, cluster)
        await gossip_network.run_for(2)
        caplog.clear()

        keys = clusters[0].keys
        await keys.install(NEW)
        await keys.use(NEW)
        await keys.remove(OLD, leaked=leaked)
        await gossip_network.run_for(GRACE + 5)
        nursery.cancel_scope.cancel()

    # The kit writes no key file.
    assert [text for text in warnings_in(caplog) if "not saved" not in text] == []


async def test_a_member_that_lacks_the_current_key_is_warned_of(gossip_network, caplog):
    async with gossip_network.clusters(*NAMES, keyring=Keyring([OLD])) as (a, _, _):
        with gossip_network.isolate("c"):
            await gossip_network.run_for(30)
            await a.keys.install(NEW)
            await a.keys.use(NEW)
            await a.keys.remove(OLD, leaked=True)
        await gossip_network.run_for(60)
    assert re.search(r" c:\d+ encrypts with a key that is not on our keyring", caplog.text)


async def test_a_rotation_by_three_rolling_restarts_logs_no_warning(gossip_network, caplog):
    keys = [OLD]

    async def main(name):
        async with open_member(name, join=NAMES, keyring=Keyring(keys)) as cluster:
            await keep_busy(cluster)

    async with gossip_network.programs(main, *NAMES):
        await gossip_network.wait_agreed()
        gossip_network.set_faults(latency=0.02)
        await gossip_network.run_for(2)
        caplog.clear()

        for lines in ([OLD, NEW], [NEW, OLD], [NEW]):
            keys[:] = lines
            for name in NAMES:
                await gossip_network.terminate(name)
                await gossip_network.restart(name)
                await gossip_network.wait_agreed()
                await gossip_network.run_for(1)
        assert warnings_in(caplog) == []
