"""Which neighbours end a worker's wait for DNS's cache."""

from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import permutations

import pytest
import trio

from tests.tiers import first_in_ci
from trio_gossip import JoinError, open_member
from trio_gossip.services._finding.canvass import PEERS_ASKED

pytestmark = pytest.mark.long

OWN = "10.0.0.9"
LIVE = "10.0.0.3"
GONE = ("10.0.0.1", "10.0.0.2")
SEEDS = {"worker": ["pods"], "local": ["127.0.0.1"], "seedless": []}


class Pod:
    """A host for which DNS lists only hosts that have gone."""

    def __init__(self, network, stack):
        self.network = network
        self.stack = stack
        self.started = 0
        self.workers = []
        self.migrations = 0
        self.migrated = trio.Event()

    async def migrate(self):
        self.migrations += 1
        self.migrated.set()

    async def start(self, seeds, *, host=OWN):
        """Start a process, and return its member after it has had the time to ask its peers."""
        is_worker = seeds == SEEDS["worker"]

        async def program(name):
            # The scenes play during the wait for DNS, so the start must not outlast it.
            async with open_member(name, cluster="shop", join=seeds, start_timeout=0.1) as member:
                if is_worker:
                    await member.run_once("migrate", self.migrate)
                await trio.sleep_forever()

        self.started += 1
        programs = self.network.programs(program, f"process-{self.started}", host=host)
        (member,) = await self.stack.enter_async_context(programs)
        if is_worker and host == OWN:
            self.workers.append(member)
        await trio.sleep(2)
        return member


@asynccontextmanager
async def open_pod(network):
    for host in (OWN, LIVE, *GONE):
        network.add_host(host)
    network.set_name("pods", *GONE)
    network.set_name("other-pods", *GONE)
    async with AsyncExitStack() as stack:
        yield Pod(network, stack)


@asynccontextmanager
async def workers_keep_waiting(network):
    """Hide a running cluster, and check that the block's workers wait until DNS shows it."""
    async with open_pod(network) as pod:
        network.set_name("pods", LIVE)
        old = await pod.start(["pods"], host=LIVE)
        old.shared.set("flag", b"1")
        await pod.migrated.wait()
        network.set_name("pods", *GONE)

        yield pod

        await trio.sleep(3)
        assert not any(worker.is_ready for worker in pod.workers)
        network.set_name("pods", LIVE, OWN)
        for worker in pod.workers:
            await worker.wait_ready()
            assert worker.shared.get("flag") == b"1"
        await trio.sleep(6)
        assert pod.migrations == 1


def orders(*kinds):
    """Return the orders of starts, except those in which a process without seeds is the founder."""
    return sorted({order for order in permutations(kinds) if order[0] != "seedless"})


@pytest.mark.parametrize(
    "order",
    [
        *orders("worker", "local"),
        *first_in_ci(3, list(orders("worker", "worker", "local", "seedless"))),
    ],
    ids="-".join,
)
async def test_no_order_of_starts_ends_the_wait(gossip_network, order):
    async with workers_keep_waiting(gossip_network) as pod:
        for kind in order:
            await pod.start(SEEDS[kind])


async def test_a_chain_of_neighbours_does_not_end_the_wait(gossip_network):
    async with workers_keep_waiting(gossip_network) as pod:
        last = await pod.start(["pods"])
        for _ in range(PEERS_ASKED + 1):
            last = await pod.start([str(last.local.address)])
        await pod.start(["pods"])


@pytest.mark.parametrize("neighbour", ["local", "seedless"])
async def test_a_reload_during_the_wait_does_not_end_it(gossip_network, neighbour):
    async with workers_keep_waiting(gossip_network) as pod:
        for kind in ("worker", neighbour, "worker"):
            await pod.start(SEEDS[kind])
        await pod.workers.pop(0).leave()


async def test_a_neighbour_that_joins_the_name_later_does_not_end_the_wait(gossip_network):
    async with workers_keep_waiting(gossip_network) as pod:
        await pod.start(["pods"])
        neighbour = await pod.start(["127.0.0.1"])
        with suppress(JoinError):
            await neighbour.join(["pods"])


@pytest.mark.parametrize(
    ("old_seeds", "waits"),
    [
        (["pods"], False),
        (["dns+pods:7946"], False),
        (["127.0.0.1", "pods"], False),
        ([], False),
        (["other-pods"], True),
    ],
    ids=str,
)
async def test_a_reload_waits_only_if_it_changes_the_name(gossip_network, old_seeds, waits):
    async with open_pod(gossip_network) as pod:
        old = await pod.start(old_seeds)
        await old.wait_ready()
        new = await pod.start(["pods"])
        assert new.is_ready is not waits
        await new.wait_ready()


async def test_a_rolling_reload_that_adds_the_name_delays_no_worker(gossip_network):
    async with open_pod(gossip_network) as pod:
        for old in [await pod.start([]) for _ in range(3)]:
            new = await pod.start(["pods"])
            assert new.is_ready
            await old.leave()


async def test_older_programs_with_other_seeds_delay_no_reload(gossip_network):
    async with open_pod(gossip_network) as pod:
        for _ in range(PEERS_ASKED + 1):
            await pod.start(["127.0.0.1"])
        old = await pod.start(["pods"])
        await old.wait_ready()
        for _ in range(2):  # in the second reload, the old worker has not waited itself
            new = await pod.start(["pods"])
            assert new.is_ready
            await old.leave()
            old = new
