"""Several members in one process on an in-memory network, started and stopped separately."""

from contextlib import contextmanager

import attrs
import trio

from trio_gossip import Cluster, Config, Transport, serve_cluster
from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip_transports import MemoryNetwork

PATIENCE = 120.0
"""Timeout in virtual seconds, after which a wait fails the test."""


def host_of(name):
    """Return a member's default host, for example 10.0.0.1 for ``"a"``.

    Hosts are numeric because the default ``Transport.resolve`` returns those unchanged.
    """
    return f"10.0.0.{ord(name[0]) - ord('a') + 1}"


def seed_of(name, port=PORT_DEFAULT):
    """Return the ``host:port`` string with which other members join ``name``."""
    return f"{host_of(name)}:{port}"


def config_of(name, **changes):
    """Return the LAN profile with a fixed seed and incarnation, so that runs are repeatable."""
    settings = {"seed": sum(name.encode()), "incarnation": 1000}
    return Config.lan(name=name, **(settings | changes))


@attrs.define(eq=False)
class Life:
    """One running member: its cluster, its transport, and the scope that stops it."""

    cluster: Cluster
    transport: Transport
    scope: trio.CancelScope
    ended: trio.Event


class World:
    """A set of members to start and kill. A kill is like SIGKILL: no leave, and sockets close."""

    def __init__(self, nursery, network=None):
        self.network = network or MemoryNetwork(seed=7)
        self.lives = {}
        self._nursery = nursery

    async def start(
        self, name, *, host=None, port=PORT_DEFAULT, transport=None, config=None, **changes
    ):
        """Start a member that knows no peers."""
        life = await self._nursery.start(
            self._live,
            config or config_of(name, **changes),
            transport or self.network.transport(host or host_of(name), port),
        )
        self.lives[name] = life
        return life.cluster

    async def _live(self, config, transport, *, task_status):
        ended = trio.Event()
        try:
            with trio.CancelScope() as scope:
                async with transport, trio.open_nursery() as nursery:
                    cluster = await nursery.start(serve_cluster, config, transport)
                    task_status.started(Life(cluster, transport, scope, ended))
        finally:
            ended.set()

    async def cluster_of(self, names, **changes):
        """Start members, join them through the first, and wait until all see each other alive."""
        clusters = [await self.start(name, **changes) for name in names]
        for cluster in clusters[1:]:
            await cluster.join([seed_of(names[0])])
        await self.wait_agreed(clusters)
        return clusters

    async def wait_agreed(self, clusters):
        """Wait until each of ``clusters`` sees each of them alive."""
        for cluster in clusters:
            for other in clusters:
                await soon(cluster.wait_member, other.local.name)

    def listen(self, clusters, *kinds):
        """Return a list that collects these members' future events of the given ``kinds``."""
        collected = []

        async def read(events):
            async for event in events:
                if isinstance(event, kinds):
                    collected.append(event)

        for cluster in clusters:
            self._nursery.start_soon(read, cluster.events(limit=1 << 16))
        return collected

    async def kill(self, name):
        """Stop a member without a leave message, and wait until its transport is closed."""
        life = self.lives.pop(name)
        life.scope.cancel()
        await life.ended.wait()

    async def stranger(self, host="10.0.9.9"):
        """Return a transport without a member, for tests that speak the protocol directly."""
        return self.network.transport(host)


@contextmanager
def catching():
    """Yield a list that receives any ``BaseException`` raised in the block."""
    caught = []
    try:
        yield caught
    except BaseException as error:
        caught.append(error)


async def soon(function, *arguments, **options):
    """Await a call, and fail if it takes more than ``PATIENCE`` virtual seconds."""
    with trio.fail_after(PATIENCE):
        return await function(*arguments, **options)


async def next_of(events, *kinds):
    """Return the next event of the given ``kinds``, skipping all other events."""
    with trio.fail_after(PATIENCE):
        async for event in events:
            if isinstance(event, kinds):
                return event
    raise AssertionError("the cluster has stopped")


async def until(condition, *, step=0.05):
    """Poll ``condition`` on virtual time until it is true."""
    with trio.fail_after(PATIENCE):
        while not condition():
            await trio.sleep(step)


def names_of(cluster):
    """Return the sorted names of a cluster's active members."""
    return sorted(member.name for member in cluster.members())


def state_at(cluster, name):
    """Return the state in which ``cluster`` sees a member, or None if the member is unknown."""
    member = cluster.member(name)
    return None if member is None else member.state


def address_of(name, port=PORT_DEFAULT):
    """Return a member's default listening address."""
    return Address(host_of(name), port)
