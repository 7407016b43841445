"""Frames that are written without the writer task arrive complete and in order."""

import os
import random

import pytest
import trio

from trio_gossip import open_member
from trio_gossip.testing.kit.wire import GatedStream
from trio_gossip_transports import Keyring


async def echo(question):
    return question.payload


async def test_the_test_kit_uses_fast_writes_unless_the_member_is_paused(
    gossip_network, monkeypatch
):
    rests, send_nowait = [], GatedStream.send_nowait

    def record(stream, data):
        rests.append(send_nowait(stream, data))
        return rests[-1]

    monkeypatch.setattr(GatedStream, "send_nowait", record)
    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers("echo")(echo)
        await a.ask("b", "echo")
        rests.clear()
        assert await a.ask("b", "echo", b"x") == b"x"
        assert rests == [None, None]
        gossip_network.pause("a")
        with trio.move_on_after(0.1):
            await a.ask("b", "echo", b"y")
        assert rests[2].endswith(b"y\0")
        gossip_network.resume("a")
        assert await a.ask("b", "echo", b"z") == b"z"


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("is_encrypted", [False, True])
async def test_the_rest_of_a_partial_write_follows_in_order(monkeypatch, is_encrypted):
    write, rng, limits = os.write, random.Random(1), []

    def write_part(file, data):
        limits.append(rng.choice([0, 1, 5, 100, len(data)]))
        if not limits[-1]:
            raise BlockingIOError
        return write(file, data[: limits[-1]])

    def member(name, *seeds):
        keyring = Keyring([bytes(range(32))]) if is_encrypted else None
        return open_member(name, "127.0.0.1:0", join=seeds, keyring=keyring)

    async def ask(sizes):
        for size in sizes:
            payload = rng.randbytes(size)
            assert await b.ask("a", "echo", payload) == payload

    with trio.fail_after(30):
        async with member("a") as a, member("b", a.local.address) as b:
            a.answers("echo")(echo)
            with monkeypatch.context() as patch:
                patch.setattr(os, "write", write_part)
                await ask([0, 24, 256, 16_384, 70_000] * 3)
                async with trio.open_nursery() as nursery:
                    for first in range(3):
                        nursery.start_soon(ask, range(first, 40_000, 3999))
    assert limits.count(0) > 3
