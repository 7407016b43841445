"""A few members in one process on a made-up network, each with a life of its own."""

from contextlib import contextmanager

import attrs
import trio

from trio_gossip import Cluster, Config, Transport, serve_cluster
from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip_transports import MemoryNetwork

PATIENCE = 120.0
"""Virtual seconds after which something that did not happen is taken as a failure."""


def host_of(name):
    """The host on which a member lives unless it is told otherwise: ``"a"`` on 10.0.0.1.

    Numbers, because the default of ``Transport.resolve`` leaves them alone.
    """
    return f"10.0.0.{ord(name[0]) - ord('a') + 1}"


def seed_of(name, port=PORT_DEFAULT):
    """The text with which others join a member."""
    return f"{host_of(name)}:{port}"


def config_of(name, **changes):
    """The LAN profile, with all chance and the incarnation fixed so that a run repeats itself."""
    settings = {"seed": sum(name.encode()), "incarnation": 1000}
    return Config.lan(name=name, **(settings | changes))


@attrs.define(eq=False)
class Life:
    """One member: its cluster, its transport, and how to end it."""

    cluster: Cluster
    transport: Transport
    scope: trio.CancelScope
    ended: trio.Event


class World:
    """Starts and kills members. Killing is what SIGKILL does: no goodbye, sockets gone."""

    def __init__(self, nursery, network=None):
        self.network = network or MemoryNetwork(seed=7)
        self.lives = {}
        self._nursery = nursery

    async def start(
        self, name, *, host=None, port=PORT_DEFAULT, transport=None, config=None, **changes
    ):
        """Bring a member to life; it knows nobody."""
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
        """Members that all see each other as alive; the first is everybody's seed."""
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
        """Note from now on what these members tell of these kinds; returns that list."""
        told = []

        async def read(events):
            async for event in events:
                if isinstance(event, kinds):
                    told.append(event)

        for cluster in clusters:
            self._nursery.start_soon(read, cluster.events(limit=1 << 16))
        return told

    async def kill(self, name):
        """End a member without a word; returns when its transport is closed."""
        life = self.lives.pop(name)
        life.scope.cancel()
        await life.ended.wait()

    async def stranger(self, host="10.0.9.9"):
        """An endpoint without a member, for tests that speak the wire themselves."""
        return self.network.transport(host)


@contextmanager
def catching():
    """Notes what is raised in the block, also what is no ``Exception``."""
    caught = []
    try:
        yield caught
    except BaseException as error:
        caught.append(error)


async def soon(function, *arguments, **options):
    """Await a call that has to end within some virtual minutes."""
    with trio.fail_after(PATIENCE):
        return await function(*arguments, **options)


async def next_of(events, *kinds):
    """The next event of these kinds, whatever else happens before it."""
    with trio.fail_after(PATIENCE):
        async for event in events:
            if isinstance(event, kinds):
                return event
    raise AssertionError("the cluster has stopped")


async def until(condition, *, step=0.05):
    """Look at a condition on virtual time until it holds."""
    with trio.fail_after(PATIENCE):
        while not condition():
            await trio.sleep(step)


def names_of(cluster):
    """The members that a cluster counts as its own, sorted."""
    return sorted(member.name for member in cluster.members())


def state_at(cluster, name):
    """How a cluster sees a member; None when it does not know it."""
    member = cluster.member(name)
    return None if member is None else member.state


def address_of(name, port=PORT_DEFAULT):
    """Where a member listens unless it is told otherwise."""
    return Address(host_of(name), port)
