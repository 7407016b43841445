"""A real member with a scripted locator, for the cases that simulated hosts do not have."""

import math
from contextlib import nullcontext

import trio

from tests.runtime.scripted_cluster import ScriptedCluster
from tests.services.finding.table import HERE, LOOPBACK, is_loopback
from trio_gossip._runtime.finding.finder import Finder
from trio_gossip.codec._beacon import respond_untrusted
from trio_gossip.transport import TransportWrapper


class StubLocator:
    """A locator that is its own query socket, and finds every TCP port closed.

    Attributes:
        beacons: The response at each port of any host, from a process outside of a test run.
        listened: The ports on which the member has tried to listen, always in vain.
        is_serving: Whether :meth:`serve` has been started.
    """

    def __init__(self, *, test_run=b"", is_read=True):
        self.test_run = test_run
        self.is_read = is_read
        self.respond = None
        self.cluster_id = None
        self.own_host = LOOPBACK
        self.is_own = is_loopback
        self.is_local = is_loopback
        self.beacons = {}
        self.listened = []
        self.is_serving = False
        self._responses_in, self._responses_out = trio.open_memory_channel(math.inf)

    def get_labels(self):
        return b"", b""

    def has_route(self, hosts):
        return True

    def has_lan(self):
        return True

    def find_other_users(self, ports):
        return dict.fromkeys(ports, "alice")

    def is_taken(self, port):
        return port in self.beacons

    def listen(self, port):
        self.listened.append(port)
        raise OSError("in use")

    async def serve(self):
        self.is_serving = True
        await trio.sleep_forever()

    async def connect(self, address):
        await trio.lowlevel.checkpoint()
        raise ConnectionRefusedError

    def open_queries(self, host):
        return nullcontext(self)

    def send(self, query, port):
        if port in self.beacons:
            labels = self.get_labels()
            response = respond_untrusted(query, self.cluster_id, labels, self.beacons[port])
            self._responses_in.send_nowait((response, port))

    async def receive(self):
        return await self._responses_out.receive()


async def start_with(nursery, locator, *, protected=False, **options):
    """Start a member of a named cluster on ``HERE``, and return it with its finder."""

    class Located(TransportWrapper):
        locator = property(lambda _: locator)
        is_protected = protected

    me = await ScriptedCluster.start(nursery, host=HERE, cluster="shop", wrap=Located, **options)
    locator.cluster_id = me.engine.cluster_id
    return me, me.feature(Finder)
