"""A driver and a locator without a network, for the cases that simulated hosts do not have."""

import math
from contextlib import nullcontext
from types import SimpleNamespace

import trio

from tests.services.finding.table import (
    FIRST,
    HERE,
    LOOPBACK,
    Table,
    is_loopback,
)
from trio_gossip import Address, Config
from trio_gossip.codec._beacon import respond_untrusted


class StubLocator:
    """A locator that is its own query socket, and finds every TCP port closed.

    Attributes:
        beacons: The response at each port of any host, from a process outside of a test run.
        listened: The ports on which the member has begun to listen.
        is_serving: Whether :meth:`serve` has been started.
    """

    def __init__(self, *, test_run=b"", is_read=True):
        self.test_run = test_run
        self.is_read = is_read
        self.respond = None
        self.own_host = LOOPBACK
        self.is_own = is_loopback
        self.is_local = is_loopback
        self.beacons = {}
        self.listened = []
        self.is_serving = False
        self._responses_in, self._responses_out = trio.open_memory_channel(math.inf)

    def get_labels(self):
        return b"", b""

    def find_other_users(self, ports):
        return dict.fromkeys(ports, "alice")

    def is_taken(self, port):
        return port in self.beacons

    def listen(self, port):
        self.listened.append(port)
        return nullcontext(trio.sleep_forever)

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
            response = respond_untrusted(query, b"shop", self.get_labels(), self.beacons[port])
            self._responses_in.send_nowait((response, port))

    async def receive(self):
        return await self._responses_out.receive()


def stub_host(locator, *, port=FIRST, is_protected=False):
    """Return a driver that collects its log in ``remarks``."""
    remarks = []
    address = Address(HERE, port)
    return SimpleNamespace(
        config=Config.lan(name="me", seed=1),
        engine=Table(),
        transport=SimpleNamespace(
            locator=locator, local_address=address, is_protected=is_protected
        ),
        stopped=False,
        bump=lambda *_: None,
        remark=remarks.append,
        remarks=remarks,
    )
