"""An engine with a service for tests."""

import random

from tests.engine.bench import Bench, address_of
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip.codec._native.frames import SERVICE_BYTES_MAX
from trio_gossip.codec.messages import (
    ServiceRequest,
)
from trio_gossip.engine import Engine
from trio_gossip.services.base import RequestRefusedError, Service

ECHO = 7


class Echo(Service):
    """A service that echoes requests and executes the commands that it is given."""

    code = ECHO

    def __init__(self, code=ECHO):
        self.code = code
        self.host = None
        self.requests = []
        self.abandoned = []
        self.woken = []
        self.updates = []
        self.forgotten = []
        self.counts = []
        self.peers_met = []

    def attach(self, host):
        assert self.host is None
        self.host = host

    def call(self, command, token):
        assert callable(command)
        command(self.host, token)

    def news_untrusted(self, payload, source):
        self.updates.append((payload, source))

    def forget(self, name):
        self.forgotten.append(name)

    def counted(self, name, is_active):
        self.counts.append((name, is_active))

    def met(self, member, mode):
        self.peers_met.append((member, mode))

    def abandon(self, token):
        self.abandoned.append(token)

    def answer_untrusted(self, payload, source):
        if payload.startswith(b"bad"):
            raise RequestRefusedError("not that " + "!" * 500)
        self.requests.append((payload, source))
        return bytes(SERVICE_BYTES_MAX + 1) if payload == b"too much" else payload.upper()

    def handle_timeout(self):
        self.woken.append(self.host.now)


class ServiceBench(Bench):
    """A bench whose engine runs the echo service and knows member ``a``."""

    def __init__(self, *, name="me", services=None):
        super().__init__(name=name)
        self.echo = Echo()
        self.engine = Engine(
            Config.lan(name=name),
            address_of(name),
            rng=random.Random(1),
            packet_limit=1400,
            incarnation=10,
            services=[self.echo] if services is None else services,
        )
        self.do("start")
        self.know("a")
        self.clear()

    def call(self, command, token=5):
        self.do("call_service", ECHO, command, token=token)

    def ask(self, payload=b"hi", name="a"):
        """Send a request by stream; return the exchange and a list that receives the response."""
        responses = []
        self.call(lambda host, _: host.request(name, payload, responses.append))
        exchange = self.opened()[-1].exchange
        self.do("exchange_opened", exchange)
        return exchange, responses

    def receive_request(self, *frame, names=()):
        """Receive a request on a new stream, and return the exchange."""
        exchange = self.engine.new_exchange()
        where = Address("h-a", 40000)
        self.do("exchange_accepted", exchange, where, names)
        self.frames(exchange, ServiceRequest(*frame))
        return exchange
