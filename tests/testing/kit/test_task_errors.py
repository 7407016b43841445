"""Tests of the section of a report that shows the errors of the programs' asyncio tasks."""

import asyncio
import gc

import pytest

from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import GossipError, open_member
from trio_gossip.testing import AsyncioNetwork
from trio_gossip.testing.kit import task_errors
from trio_gossip.testing.kit.report import failure_report

HEADING = "errors that have ended asyncio tasks"


def report_of(network):
    return failure_report(network, "test_it.py::test_it")


async def fail(error):
    raise error


async def play(network, work):
    """Run a program that awaits ``work()`` in its second virtual second."""

    async def main(_name):
        async with open_member():
            await asyncio.sleep(1)
            await work()
            await asyncio.Event().wait()

    async with network.programs(main, "a"):
        await network.run_for(2)


async def handle(coroutine):
    await asyncio.gather(coroutine, return_exceptions=True)


@on_asyncio
async def test_an_error_that_asyncio_never_logs_is_shown_before_the_story(network):
    async def work():
        task = asyncio.create_task(fail(KeyError("quantity")))
        await asyncio.sleep(0.1)
        task.cancel()

    await play(network, work)
    before_story, _ = report_of(network).split("\nthe story:")
    *_, heading, where, frame, code, error = before_story.splitlines()
    assert heading.startswith(HEADING)
    assert where.startswith("in a at 1.0")
    assert frame.endswith("in fail")
    assert (code.strip(), error) == ("raise error", "KeyError: 'quantity'")


def test_asyncio_still_logs_an_error_that_nothing_has_awaited(caplog):
    async def work():
        asyncio.create_task(fail(KeyError("quantity")))  # noqa: RUF006 - the mistake under test

    network = AsyncioNetwork()
    network.run(play, network, work)
    if "never retrieved" not in caplog.text:
        gc.collect()
    assert caplog.text.count("never retrieved") == 1
    assert "KeyError: 'quantity'" in report_of(network)


@on_asyncio
async def test_the_error_of_a_task_from_start_soon_is_shown(network):
    async with network.clusters("a"):
        network.start_soon("a", fail, KeyError("quantity"))
        await network.run_for(1)
    assert "KeyError: 'quantity'" in report_of(network)


def test_repeated_errors_and_those_beyond_the_limit_are_counted(monkeypatch):
    monkeypatch.setattr(task_errors, "TRACEBACKS_MAX", 1)

    async def fail_elsewhere():
        raise ValueError

    async def work():
        for number in range(3):
            await handle(fail(KeyError(number)))
        await handle(fail_elsewhere())

    network = AsyncioNetwork()
    network.run(play, network, work)
    report = report_of(network)
    assert ", and 2 more like it:\n" in report
    assert "\nKeyError: 0\nand 1 more with other tracebacks\n" in report


@on_asyncio
async def test_an_error_that_cannot_be_printed_is_still_listed(network):
    class UnprintableError(Exception):
        def __repr__(self):
            raise SystemError

    await play(network, lambda: handle(fail(UnprintableError())))
    assert "in a at 1.0" in report_of(network)


@on_asyncio
async def test_the_cleanup_of_a_killed_process_is_left_out(network):
    async def fail_in_cleanup():
        try:
            await asyncio.Event().wait()
        finally:
            raise KeyError

    async with network.clusters("a"):
        task = network.create_task("a", fail_in_cleanup())
        await network.run_for(1)
        await network.crash("a")
    assert isinstance(task.exception(), KeyError)
    assert HEADING not in report_of(network)


@on_asyncio
async def test_the_error_of_a_handler_is_left_to_the_story(network):
    async with network.clusters("a", "b") as (a, b):

        @b.answers("order")
        async def order(_question):
            raise KeyError

        with pytest.raises(GossipError):
            await a.ask("b", "order", b"", timeout=5)
        await network.run_for(1)
    assert "b raises KeyError in 'order'" in report_of(network)
    assert HEADING not in report_of(network)
