"""The manual's driver for a bare engine forms a cluster with ordinary members, on real sockets."""

import asyncio
import signal
import sys
from contextlib import asynccontextmanager

import asyncio_driver
import pytest
from asyncio_driver import open_driver

from trio_gossip import (
    Address,
    Config,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    PeerUnreachableError,
    open_member,
)

pytestmark = pytest.mark.long

ANY_PORT = Address("127.0.0.1", 0)


def run(test):
    asyncio.run(asyncio.wait_for(test(), 60))


async def next_event(driver, kind, name):
    while True:
        event = await driver.events.get()
        if isinstance(event, kind) and event.member.name == name:
            return event


async def next_payload(driver):
    while not hasattr(event := await driver.events.get(), "payload"):
        pass
    return event.payload


@asynccontextmanager
async def two_drivers():
    async with (
        open_driver(Config.lan(name="a"), ANY_PORT) as a,
        open_driver(Config.lan(name="b"), ANY_PORT) as b,
    ):
        await b.command(b.engine.join, a.engine.local.address)
        await next_event(a, MemberJoined, "b")
        yield a, b


def test_messages_of_every_kind_arrive_and_a_leave_is_seen():
    async def test():
        async with two_drivers() as (a, b):
            assert await b.command(b.engine.ping, "a") >= 0
            b.turn(b.engine.broadcast, b"to all")
            assert await next_payload(a) == b"to all"
            large = bytes(range(256)) * 4000
            await b.command(b.engine.send_reliable, "a", large)
            assert await next_payload(a) == large
            await b.command(b.engine.leave)
            await next_event(a, MemberLeft, "b")

    run(test)


def test_a_crash_is_detected_and_a_join_to_nobody_fails():
    async def test():
        async with open_driver(Config.lan(name="a"), ANY_PORT) as a:
            async with open_driver(Config.lan(name="b"), ANY_PORT) as b:
                await a.command(a.engine.join, b.engine.local.address)
            await next_event(a, MemberFailed, "b")
            with pytest.raises(PeerUnreachableError):
                await a.command(a.engine.join, b.engine.local.address)

    run(test)


def test_a_cancelled_command_closes_its_stream():
    async def test():
        accepted = asyncio.Queue()
        async with (
            await asyncio.start_server(lambda *pair: accepted.put_nowait(pair), *ANY_PORT) as mute,
            open_driver(Config.lan(name="a", stream_timeout=100), ANY_PORT) as a,
        ):
            seed = Address(*mute.sockets[0].getsockname())
            joining = asyncio.create_task(a.command(a.engine.join, seed))
            reader, writer = await accepted.get()
            assert await reader.read(1)
            joining.cancel()
            await reader.read()
            writer.close()

    run(test)


def test_junk_is_refused_and_the_member_lives_on():
    async def test():
        async with two_drivers() as (a, b):
            reader, writer = await asyncio.open_connection(*a.engine.local.address)
            writer.write(b"GET / HTTP/1.1\r\n" * 10_000)
            assert await reader.read()  # the refusal, and then an orderly end
            writer.close()
            await b.command(b.engine.send_reliable, "a", b"still here")
            assert await next_payload(a) == b"still here"

    run(test)


def test_full_members_avoid_a_bare_engine_by_their_tag():
    async def test():
        async with open_driver(Config.lan(name="bare"), ANY_PORT) as bare:
            seed = str(bare.engine.local.address)
            tags = {"role": "worker"}
            async with open_member(
                "full", "127.0.0.1:0", join=[seed], tags=tags, plain=True
            ) as full:

                @full.answers("echo")
                async def echo(question):
                    return question.payload

                await full.wait_member("bare")
                await full.send_reliable("bare", b"hello")
                assert await next_payload(bare) == b"hello"
                keys = map(str, range(100))
                key = next(key for key in keys if full.owners(key)[0].name == "bare")
                with pytest.raises(PeerUnreachableError):
                    await full.ask_owner(key, "echo", b"x")
                assert await full.ask_owner(key, "echo", b"x", tag="role=worker") == b"x"
            await next_event(bare, MemberLeft, "full")

    run(test)


def test_the_program_joins_and_leaves_at_ctrl_c():
    async def test():
        async with open_driver(Config.lan(name="a"), ANY_PORT) as a:
            command = [asyncio_driver.__file__, "b", "0", str(a.engine.local.address.port)]
            pipe = asyncio.subprocess.PIPE
            process = await asyncio.create_subprocess_exec(
                sys.executable, *command, stdout=pipe, stderr=pipe
            )
            try:
                assert b"MemberJoined" in await process.stdout.readline()
            finally:
                process.send_signal(signal.SIGINT)
            await next_event(a, MemberLeft, "b")
            _, errors = await process.communicate()
            assert (process.returncode, errors) == (0, b"")

    run(test)
