"""An error that a nursery or a task group wraps keeps its identity."""

import asyncio
from dataclasses import dataclass

import pytest
import trio

from trio_gossip import AnswerError, Call, StreamCall
from trio_gossip.testing import AsyncioNetwork


@dataclass
class NotFoundError(Exception):
    url: str


FETCH = Call("fetch", str, str, errors=[NotFoundError])
FOLLOW = StreamCall("follow", str, str, errors=[NotFoundError])


async def fail_in_nurseries(*errors):
    async def fail(error):
        raise error

    async with trio.open_nursery(), trio.open_nursery() as inner:
        for error in errors:
            inner.start_soon(fail, error)


@pytest.mark.long
async def test_a_call_and_a_job_name_the_error_and_keep_the_type_of_its_group(gossip_network):
    async def work(*_):
        await fail_in_nurseries(OSError("disk full"))

    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers("save")(work)
        b.add_every("backup", 1, work)
        with pytest.raises(AnswerError, match="OSError: disk full") as caught:
            await a.ask("b", "save", b"")
        await gossip_network.run_for(3)
        (job,) = a.jobs()
    message = "Exceptions from Trio nursery: OSError: disk full"
    assert (caught.value.remote_type, caught.value.remote_message) == ("ExceptionGroup", message)
    assert (job.last_error, job.last_message) == ("ExceptionGroup", message)


async def test_a_lone_declared_error_arrives_as_itself_and_is_not_logged(gossip_network, caplog):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers(FETCH)
        async def fetch(url):
            await fail_in_nurseries(NotFoundError(url))

        @b.answers(FOLLOW)
        async def follow(url):
            yield url
            await fail_in_nurseries(NotFoundError(url))

        with pytest.raises(NotFoundError) as caught:
            await a.ask("b", FETCH, "x")
        assert caught.value.url == "x"
        async with a.stream("b", FOLLOW, "y") as items:
            assert await anext(items) == "y"
            with pytest.raises(NotFoundError):
                await anext(items)
    assert "raised an error" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("other", [OSError("disk full"), NotFoundError("z")])
async def test_a_declared_error_does_not_hide_another_error_in_its_group(gossip_network, other):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers(FETCH)
        async def fetch(url):
            await fail_in_nurseries(NotFoundError(url), other)

        with pytest.raises(AnswerError) as caught:
            await a.ask("b", FETCH, "x")
    assert "NotFoundError: x" in caught.value.remote_message
    assert f"{type(other).__name__}: {other}" in caught.value.remote_message


@pytest.mark.long
def test_a_task_group_on_asyncio_keeps_a_declared_error_too():
    async def missing(url):
        raise NotFoundError(url)

    async def fetch(url):
        async with asyncio.TaskGroup() as group:
            group.create_task(missing(url))

    async def main(network):
        async with network.clusters("a", "b") as (a, b):
            b.answers(FETCH)(fetch)
            with pytest.raises(NotFoundError):
                await a.ask("b", FETCH, "x")

    network = AsyncioNetwork()
    network.run(main, network)
