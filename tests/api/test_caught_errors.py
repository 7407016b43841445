"""A member that an error has stopped says so, even if a caller has caught that error."""

import asyncio
import gc
import weakref
from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from tests.drivers import driver_of
from tests.web.live_page import ask
from trio_gossip import ClusterStoppedError, JoinError, open_member, start_member
from trio_gossip.engine import Engine
from trio_gossip.web._app import Site

pytestmark = pytest.mark.long

LINE = "a member stopped with an error: MemoryError"


def interrupt_call(cluster, error=MemoryError):
    with patch.object(Engine, "update_meta", side_effect=error), pytest.raises(error):
        cluster.update_meta(b"new")


def errors_in(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.parametrize(("error", "lines"), [(MemoryError, [LINE]), (KeyboardInterrupt, [])])
async def test_the_probe_fails_and_only_a_failure_is_logged(world, caplog, error, lines):
    a = await world.start("a")
    app = Site(a, "").app
    assert (await ask(app, "/livez"))[0] == 200
    interrupt_call(a, error)
    with pytest.raises(ClusterStoppedError):
        await a.wait_member("nobody")
    assert (await ask(app, "/livez"))[0] == 503
    assert errors_in(caplog) == lines


async def test_the_error_is_logged_even_if_the_loop_cannot_be_woken(world, caplog):
    a = await world.start("a")
    await trio.sleep(1.1)
    driver_of(a)._waiting.deadline = float("inf")
    with patch.object(trio.CancelScope, "cancel", side_effect=MemoryError):
        interrupt_call(a)
    await trio.sleep(20)
    assert errors_in(caplog) == [LINE]


@pytest.mark.sockets
def test_a_threaded_program_sees_the_stop_and_can_start_again(caplog):
    a = start_member(name="a", bind="127.0.0.1:0")
    interrupt_call(a)
    assert not a.is_running
    with start_member(name="a", bind="127.0.0.1:0") as successor:
        assert successor.is_running
    with pytest.raises(ClusterStoppedError):
        a.close()
    assert errors_in(caplog) == [LINE]


@pytest.mark.sockets
def test_an_asyncio_block_sees_the_stop_and_keeps_its_own_outcome(caplog):
    async def program():
        async with open_member(name="a", bind="127.0.0.1:0") as a:
            interrupt_call(a)
            with suppress(ClusterStoppedError):
                await a.wait_member("nobody")
            assert not a.is_running
            assert a.local.name == "a"
            with pytest.raises(ClusterStoppedError, match="MemoryError"):
                a.members()
            raise LookupError

    with pytest.raises(LookupError):
        asyncio.run(program())
    assert errors_in(caplog) == [LINE]


@pytest.mark.sockets
def test_the_text_of_the_error_is_not_repeated(caplog):
    a = start_member(name="a", bind="127.0.0.1:0")
    with patch.object(Engine, "update_meta", side_effect=KeyError("secret")), suppress(KeyError):
        a.update_meta(b"new")
    with pytest.raises(ClusterStoppedError) as caught:
        a.members()
    with suppress(ClusterStoppedError):
        a.close()
    assert "secret" not in f"{caught.value} {caplog.text}"


async def test_the_value_that_caused_the_error_is_freed(world):
    values = []

    def run_out_of_memory(*_, **__):
        value = set()
        values.append(weakref.ref(value))
        raise MemoryError

    a = await world.start("a")
    with patch.object(Engine, "update_meta", run_out_of_memory), suppress(MemoryError):
        a.update_meta(b"new")
    with pytest.raises(ClusterStoppedError):
        await a.wait_member("nobody")
    gc.collect()
    assert values[0]() is None


@pytest.mark.sockets
def test_an_error_that_no_caller_gets_is_logged_with_its_text(caplog):
    a = start_member(name="a", bind="127.0.0.1:0")
    with (
        start_member(name="b", bind="127.0.0.1:0") as b,
        patch.object(Engine, "exchange_received", side_effect=RuntimeError("the cause")),
        pytest.raises(JoinError),
    ):
        b.join([a.local.address])
    with pytest.raises(RuntimeError, match="the cause"):
        a.close()
    assert "the cause" in caplog.text
