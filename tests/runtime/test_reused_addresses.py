"""Workers restart under new names on their old ports, while a peer still lists the old names.

The new workers meet each other first, and learn the old names later. Until those have failed, each
attributes the other's datagrams to its predecessor.
"""

from collections import Counter
from contextlib import ExitStack, asynccontextmanager

import pytest
import trio

from tests.runtime.topics.reading import counters
from trio_gossip import Keyring, TopicMessage, open_member

FAR = "10.9.0.1"
HOST = "10.9.0.2"
NAMES = ["far", "new1", "new2"]

pytestmark = pytest.mark.long


@pytest.fixture
def restarted(gossip_network):
    """Return a context manager that plays the scene, and yields the members of ``NAMES``."""
    network = gossip_network
    keyring = Keyring([bytes(32)]) if network.seed % 2 else None

    @asynccontextmanager
    async def play(work, **settings):
        async def program(name):
            options = {"keyring": keyring, "join": [FAR], **settings}
            async with open_member(cluster="shop", **options) as member:
                await work(member)
                await trio.sleep_forever()

        network.add_host(FAR)
        network.add_host(HOST)
        async with network.programs(program, "far", host=FAR) as (far,):
            async with network.programs(program, "old1", "old2", host=HOST) as old:
                addresses = {member.local.address for member in old}
                await trio.sleep(8)
                with network.partition([FAR], [HOST]):
                    await network.crash("old1")
                    await network.crash("old2")
                    await trio.sleep(0.5)
            async with network.programs(program, "new1", "new2", host=HOST) as new:
                assert {member.local.address for member in new} == addresses
                yield far, *new

    return play


@pytest.mark.history(2)
async def test_a_job_gets_one_runner_with_few_messages(restarted):
    runners = []

    async def work(member):
        async def job():
            runners.append(member.local.name)
            try:
                await trio.sleep_forever()
            finally:
                runners.remove(member.local.name)

        await member.run_while_owner("job", job)

    async with restarted(work) as members:
        await trio.sleep(30)
        assert len(runners) == 1
        for member in members:
            assert counters(member)["job_message"] < 500


@pytest.mark.history(2)
@pytest.mark.parametrize("count", [1, 50], ids=["one datagram", "several datagrams"])
async def test_presence_lists_each_entry_under_its_own_member_and_keeps_it(restarted, count):
    sizes = {}

    async def work(member):
        name = member.local.name
        sizes[name] = []
        with ExitStack() as stack, member.presence.changes("lobby") as lists:
            for _ in range(count):
                stack.enter_context(member.presence.enter("lobby", name, bytes(100)))
            async for entries in lists:
                assert all(entry.who == entry.member for entry in entries)
                sizes[name].append(sum(entry.who in NAMES for entry in entries))

    async with restarted(work) as members:
        await trio.sleep(5)
        for name in NAMES:
            assert sizes[name][-1] == count * len(NAMES)
        await trio.sleep(40)
        for name, member in zip(NAMES, members, strict=True):
            assert sizes[name] == sorted(sizes[name])
            assert {entry.who for entry in member.presence.list("lobby")} == set(NAMES)
            assert counters(member)["presence_update"] < 200


@pytest.mark.history(2)
async def test_a_topic_delivers_each_message_once_under_its_publisher(restarted):
    received = {}

    async def work(member):
        inbox = received.setdefault(member.local.name, [])
        with member.subscribe("news") as messages:
            async for message in messages:
                inbox.append(message)

    async with restarted(work) as members:
        for member in members:
            await member.wait_ready()
        published = []
        for number in range(40):
            for member in members:
                name = member.local.name
                payload = f"{number} of {name}".encode()
                member.publish("news", payload)
                published.append(TopicMessage("news", name, payload))
            await trio.sleep(0.5)
        for name in NAMES:
            assert Counter(received[name]) == Counter(published)


@pytest.mark.history(2)
@pytest.mark.parametrize("quorum", [[FAR], [HOST], [FAR, HOST]], ids=["far", "near", "both"])
async def test_a_quorum_gives_every_member_a_lease_that_lasts(restarted, quorum):
    async def work(member):
        await member.wait_ready()

    async with restarted(work, quorum=quorum) as members:
        with trio.fail_after(20):
            for member in members:
                await member.wait_ready()
        for _ in range(100):
            await trio.sleep(0.2)
            assert all(member.is_ready for member in members)
