"""Common beginner mistakes produce helpful error messages."""

from __future__ import annotations

import asyncio
import random

import pytest
import trio

from tests.runtime.world import address_of, seed_of, soon
from trio_gossip import (
    Config,
    ConfigError,
    JoinError,
    LocalProtocolError,
    PeerUnreachableError,
    open_cluster,
    open_member,
)
from trio_gossip.engine import Engine
from trio_gossip_transports import MemoryNetwork, open_socket_transport


def test_trio_only_functions_on_asyncio_raise_an_error_that_names_trio_run():
    async def cluster():
        async with open_cluster(Config.lan(name="a"), MemoryNetwork().transport("a")):
            raise AssertionError("the block must not be entered")

    async def transport():
        await open_socket_transport("127.0.0.1", 0)

    for main in (cluster, transport):
        with pytest.raises(RuntimeError, match=r"needs trio\.run"):
            asyncio.run(main())


async def test_a_port_in_the_host_argument_raises_a_helpful_error():
    with pytest.raises(ValueError, match="pass the port as the second argument"):
        await open_socket_transport("127.0.0.1:7990")


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ({"bind": ("127.0.0.1", 0)}, r"a string like 'HOST:PORT', not \('127"),
        ({"bind": "127.0.0.1:0", "keyring": b"0123456789abcdef"}, "must be a Keyring, not bytes"),
    ],
)
async def test_an_argument_of_the_wrong_type_raises_a_helpful_type_error(arguments, part):
    with pytest.raises(TypeError, match=part):
        async with open_member("a", **arguments):
            raise AssertionError("the block must not be entered")


@pytest.mark.parametrize("method", ["answers", "answers_json"])
async def test_a_decorator_without_a_name_shows_how_to_write_it(world, method):
    a = await world.start("a")
    with pytest.raises(LocalProtocolError, match=rf'give the decorator .*{method}\("NAME"\)'):

        @getattr(a, method)
        async def echo(request):
            return request


async def test_calls_without_their_block_raise_the_error_that_troubleshooting_quotes(world):
    a = await world.start("a")
    with pytest.raises(TypeError, match="_AsyncGeneratorContextManager"):
        await a.ask_all({}, "echo")
    with pytest.raises(TypeError, match="_AsyncGeneratorContextManager"):
        aiter(a.stream("a", "echo"))


def test_packets_too_small_for_a_ping_are_refused():
    with pytest.raises(ConfigError, match=r"cannot hold a ping|do not fit a packet"):
        Engine(Config.lan(name="a"), address_of("a"), rng=random.Random(1), packet_limit=20)


@pytest.mark.long
async def test_a_join_error_reports_that_the_seeds_member_table_is_full(world):
    await world.cluster_of("ab", members_max=2)
    c = await world.start("c")
    with pytest.raises(JoinError, match="a has no room for more than 2 members"):
        await c.join([seed_of("a")])


@pytest.mark.long
async def test_a_full_subscription_that_blocks_a_message_is_logged(world, caplog):
    a, b = await world.cluster_of("ab")
    with b.events(limit=1):
        b.update_meta(b"full")
        await trio.sleep(1)
        with pytest.raises(PeerUnreachableError):
            await soon(a.send_reliable, "b", b"hello")
        await trio.sleep(30)
    assert "an event subscription is full; read or close it" in caplog.text


@pytest.mark.parametrize(
    ("seed", "text"),
    [
        ("300.1.1.1:7946", "is not a valid IP address"),
        ("10.0.0.256", "is not a valid IP address"),
        ("fe80::1", "needs an interface, such as fe80::1%eth0"),
    ],
)
async def test_a_malformed_seed_address_is_rejected_instead_of_retried(world, seed, text):
    a = await world.start("a")
    with pytest.raises(LocalProtocolError, match=text):
        await a.join([seed])
