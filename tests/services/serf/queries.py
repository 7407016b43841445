"""Members that exchange Serf's queries and events without I/O."""

from tests.services.hosts import Hosts
from tests.services.serf.messages import message
from trio_gossip.services._serf.queries import Ask
from trio_gossip.services._serf.service import Serf

OF_AN_AGENT = bytes.fromhex(
    "048ba441646472a47f000001a746696c74657273c0a5466c61677301a24944ce74c97703a54c54696d6501a44e616d"
    "65a27131a75061796c6f6164a77061796c6f6164a4506f7274cd526dab52656c6179466163746f7200aa536f757263"
    "654e6f6465a57365726631a754696d656f7574ce77359400"
)
EVENT_OF_AN_AGENT = bytes.fromhex(
    "0384a24343c3a54c54696d6501a44e616d65a3666f6fa75061796c6f6164a3626172"
)
NAMES = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"]
"""Member names, which in these tests are also the members' addresses."""


class World(Hosts):
    """Members that query each other. ``settle`` delivers their gossip and direct messages."""

    def __init__(self):
        super().__init__()
        self.asked = []
        for name in NAMES:
            self.attach(name, Serf(lambda query, name=name: self.asked.append((name, query))))

    def settle(self):
        while any(host.broadcasts or host.sent for host in self.hosts.values()):
            for name, host in self.hosts.items():
                queued, host.broadcasts = host.broadcasts, {}
                sent, host.sent = host.sent, []
                for data in queued.values():
                    for other in NAMES:
                        if other != name:
                            self.services[other].news_untrusted(data, name)
                for other, data in sent:
                    self.services[other].news_untrusted(data, name)

    def ask(self, *members, payload=b"?", seconds=3.0):
        responses = []
        command = Ask(
            "load", payload, members, seconds, lambda *response: responses.append(response)
        )
        self.services[NAMES[0]].call(command, 1)
        return responses


def query(**values):
    usual = {
        "Addr": bytes((127, 0, 0, 2)),
        "Port": 1,
        "SourceNode": NAMES[1],
        "LTime": 1,
        "ID": 7,
        "Filters": None,
        "Flags": 1,
        "RelayFactor": 0,
        "Timeout": 3_000_000_000,
        "Name": "load",
        "Payload": b"",
    }
    return message(4, **{**usual, **values})


def by_tag(tag, pattern):
    return message(1, Tag=tag, Expr=pattern)
