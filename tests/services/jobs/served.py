"""The jobs service of the member "a" on a fake host. Its peers are boards that only respond."""

import math
from typing import NamedTuple

import attrs

from tests.services.hosts import Host
from tests.services.jobs.boards import Boards
from tests.services.jobs.ranked import Ranked
from trio_gossip.services._jobs.service import STREAM_BYTES, Jobs
from trio_gossip.services._jobs.wire import Message, encode, parse_untrusted

RETRY = 0.1

DATAGRAM, STREAM, RELAY = "datagram", "stream", "relay"


class Sent(NamedTuple):
    """A message of the service, with the member that gets it first and a stream's callback."""

    at: float
    route: str
    next_hop: str
    message: Message
    answered: object = None


class _Host(Host):
    def find(self, name):
        return self._world.members[name]

    def send(self, member, payload):
        message = parse_untrusted(payload)
        route = DATAGRAM if member == message.target else RELAY
        self.sent.append(Sent(self.now, route, member, message))

    def request(self, member, payload, answered):
        self.sent.append(Sent(self.now, STREAM, member, parse_untrusted(payload), answered))

    def complete(self, token, result=None, error=None):
        pass


class Served(Ranked):
    """Boards of which "a" has the service.

    Attributes:
        routes: The routes on which each peer gets requests. It responds to them without a delay.
        early: The seconds by which the service's deadlines fire early.
    """

    def __init__(self, names, *, have_met=True):
        Boards.__init__(self, *names)
        if have_met:
            self.exchange(3)
        self.routes = {name: {DATAGRAM, STREAM, RELAY} for name in names}
        self.early = 0.0
        self.host = _Host(self, "a")
        self.service = Jobs(self["a"], lambda: self.now, RETRY, lambda: None)
        self.service.attach(self.host)

    def run_for(self, seconds):
        """Wake the service, follow its deadlines for a while, and return the requests it sends."""
        end = self.now + seconds
        requests = []
        self.service.call(None, 0)
        while self.host.deadline <= end:
            self.now = max(self.now, self.host.deadline - self.early)
            self.host.deadline = math.inf
            self.host.sent.clear()
            self.service.handle_timeout()
            requests += self.host.sent
            assert len(requests) < 1000, "the service never pauses"
            for request in list(self.host.sent):
                if request.route in self.routes.get(request.message.target, ()):
                    self.respond(request)
        self.now = end
        return requests

    def respond(self, request):
        """Deliver a request, and return the peer's response by the same route."""
        self.deliver(encode(request.message))
        room = STREAM_BYTES if request.route == STREAM else self.host.fill_room
        response = self.altered(request.message.target, room, is_request=False)
        if request.route == STREAM:
            request.answered(response)
        else:
            self.service.news_untrusted(response, request.next_hop)

    def altered(self, name, room=1000, **changes):
        """Return a peer's next message for "a", with some fields changed."""
        return encode(attrs.evolve(parse_untrusted(self.message(name, "a", room)), **changes))

    def ask(self, name, room=1000):
        """Let a peer send the service a request by datagram. The response is lost."""
        self.service.news_untrusted(self.message(name, "a", room), name)

    def needs_relay(self, name):
        return self["a"].tables.peers[name].link.is_relayed
