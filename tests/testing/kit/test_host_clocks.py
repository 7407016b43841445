"""The wall clock that a program, a handler and a job read, on trio and on asyncio."""

from datetime import UTC, datetime

import anyio
import pytest

from trio_gossip import open_member
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

START = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.fixture(params=[GossipNetwork, AsyncioNetwork])
def network(request):
    network = request.param()
    network.set_date(START)
    return network


def clock_error(network):
    """Return the seconds by which the caller's clock is ahead."""
    assert network.date.timestamp() == pytest.approx(network.time(), abs=1e-3)
    return round(network.time() - START.timestamp() - network.now, 3)


@pytest.mark.long
@pytest.mark.parametrize("host", [None, "web"])
def test_a_program_reads_its_hosts_clock_from_its_first_line(network, host):
    errors = {"a": [], "b": []}

    async def main(name):
        errors[name].append(clock_error(network))
        async with open_member(name):
            await anyio.sleep(5)
            errors[name].append(clock_error(network))
            await anyio.sleep_forever()

    async def test():
        network.add_host(host or "a")
        network.set_clock(host or "a", 7)
        async with network.programs(main, "a", host=host), network.programs(main, "b"):
            network.set_clock("a", -20)
            await network.run_for(6)
            assert clock_error(network) == 0

    network.run(test)
    assert errors == {"a": [7, -20], "b": [0, 0]}


@pytest.mark.long
def test_handlers_jobs_and_tasks_read_the_clock_of_their_members_host(network):
    errors = {}

    async def read(place):
        errors[place] = clock_error(network)

    async def test():
        async with network.clusters("a", "b") as (a, b):
            network.set_clock("a", 3)
            a.answers("read")(lambda _: read("handler"))
            await b.ask("a", "read", timeout=5)
            a.add_singleton("added", read, "added job")
            await a.run_once("offered", read, "offered job")
            network.start_soon("a", read, "task")
            await network.run_for(5)
            await read("test")

    network.run(test)
    assert errors == {"handler": 3, "added job": 3, "offered job": 3, "task": 3, "test": 0}


@pytest.mark.long
def test_a_programs_thread_reads_its_hosts_clock(network):
    async def test():
        async with network.clusters("a") as (a,):
            network.set_clock("a", 1000)

            @a.answers("read")
            async def read(_):
                return b"%d" % await anyio.to_thread.run_sync(network.time)

            await network.run_for(10)
            seconds = int(await a.ask("a", "read", timeout=5)) - START.timestamp()
            assert seconds == pytest.approx(1010, abs=2)

    network.run(test)


def test_the_clock_of_an_added_host_stays_wrong_when_its_member_starts(network):
    errors = []

    async def read():
        errors.append(clock_error(network))

    async def test():
        network.add_host("a")
        network.set_clock("a", -20)
        async with network.cluster("a"):
            network.start_soon("a", read)
            await network.run_for(0.1)

    network.run(test)
    assert errors == [-20]


@pytest.mark.long
def test_a_thread_of_the_test_reads_the_same_time_as_the_test(network):
    async def test():
        async with network.cluster("a"):
            await network.run_for(10)
            return await anyio.to_thread.run_sync(lambda: (network.now, network.time()))

    now, time = network.run(test)
    assert now >= 10
    assert time - START.timestamp() >= 10


@pytest.mark.long
def test_a_date_that_is_set_between_two_runs_holds_in_the_second(network):
    async def read_after(seconds):
        async with network.cluster("a"):
            await network.run_for(seconds)
            return network.time() - START.timestamp()

    network.run(read_after, 10)
    network.set_date(START)
    assert network.run(read_after, 1) == pytest.approx(1, abs=0.1)
