"""Hosts without the key keep neither a member's connections nor its datagrams out."""

import random
from contextlib import suppress
from itertools import count

import pytest
import trio

from trio_gossip import Keyring, MessageReceived, open_member
from trio_gossip._runtime.inbound import INBOUND_MAX
from trio_gossip_transports import MemoryNetwork

WARNING = "too many inbound connections"


def keyed_member(network, name, host, *peers):
    async def open_transport():
        return network.transport(host)

    seeds = [peer.local.address for peer in peers]
    return open_member(name, transport=open_transport, keyring=Keyring([bytes(32)]), join=seeds)


async def echo(question):
    return question.payload


async def keep_connecting(stranger, address):
    while True:
        with suppress(OSError, trio.BrokenResourceError):
            async with await stranger.open_stream(address) as stream:
                await stream.receive_some()
        await trio.sleep(1)


@pytest.mark.history(2, quick=0)
async def test_idle_connections_of_many_hosts_shut_no_member_out(gossip_seed, caplog):
    hosts = random.Random(gossip_seed).randint(12, 20)
    network = MemoryNetwork()
    async with (
        keyed_member(network, "a", "10.0.0.1") as a,
        keyed_member(network, "b", "10.0.0.2", a) as b,
        trio.open_nursery() as flood,
    ):
        a.answers("echo")(echo)
        await trio.sleep(5)
        assert WARNING not in caplog.text
        for number in range(hosts):
            stranger = network.transport(f"10.0.9.{number + 1}")
            for _ in range(30):
                flood.start_soon(keep_connecting, stranger, a.local.address)
            await trio.sleep(0.01)
        await trio.sleep(2)
        assert INBOUND_MAX - 20 < a.statistics().streams <= INBOUND_MAX

        with a.events(), trio.fail_after(5):
            assert await b.ask("a", "echo", b"hi") == b"hi"
            await b.send_reliable("a", b"hi")
            revoked = b.expiring("revoked", ttl=60)
            revoked.set("token", b"")
            assert await revoked.flush() == ()
            async with keyed_member(network, "c", "10.0.0.3", a) as c:
                assert await c.ask("a", "echo", b"hi") == b"hi"
        assert caplog.text.count(f"{WARNING}: closed one from 10.0.9.") == 1
        flood.cancel_scope.cancel()


async def test_junk_does_not_crowd_out_the_datagrams_of_a_busy_program():
    network = MemoryNetwork(latency=0, inbox_limit=512)
    stranger = network.transport("10.0.9.1")
    numbers = count()
    async with (
        keyed_member(network, "a", "10.0.0.1") as a,
        keyed_member(network, "b", "10.0.0.2", a) as b,
    ):
        await trio.sleep(5)
        with a.events() as events:
            for _ in range(50):
                for _ in range(4):  # so that decryption leaves a packet or two of each batch
                    for _ in range(20):
                        stranger.send_packet(b"junk" * 20, a.local.address)
                    b.send("a", b"%d" % next(numbers))
                trio.lowlevel.current_clock().jump(0.01)  # the program's work
                await trio.lowlevel.checkpoint()

            arrived = 0
            with trio.move_on_after(2):
                async for event in events:
                    if isinstance(event, MessageReceived):
                        arrived += 1
    assert arrived == next(numbers)
