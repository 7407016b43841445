"""A survey on a fake host, with peers whose responses the test writes."""

from collections import Counter

from tests.clocks import START
from trio_gossip import Address, Config, Member, MemberState
from trio_gossip.codec._services import FEATURES_SHIFT, QUORUM_CAPABILITY
from trio_gossip.services._quorum import wire
from trio_gossip.services._quorum.survey import Survey

UNSET = wire.Settings(wire.NO_LIST, 3.0)


class SurveyHost:
    """The host of the member ``a``."""

    name = "a"

    def __init__(self, *peers, quorum="a", host="10.0.0.1"):
        self.now = START
        self.deadline = None
        self.table = {}
        self.sent = []
        self.lines = []
        self.counters = Counter()
        self.survey = Survey(Config(name="a", quorum=quorum))
        self.survey.attach(self)
        for name in ("a", *peers):
            self.add(name, host=host)

    def add(self, name, *, host="10.0.0.1", life=1, capability=QUORUM_CAPABILITY):
        fields = name, Address(host, 1), MemberState.ALIVE, 1, b"", bytes(6)
        self.table[name] = Member(*fields, life=life, features=capability >> FEATURES_SHIFT)
        self.survey.counted(name, True)

    def tick(self, times=1):
        """Fire the timer, and return the peers that were asked."""
        self.sent = []
        for _ in range(times):
            self.now = self.deadline
            self.survey.handle_timeout()
        return self.sent

    def respond(self, name, *, life=1, kind=wire.RESPONSE):
        """Deliver the response of a peer without the setting."""
        self.survey.news_untrusted(wire.encode(wire.Message(kind, life, UNSET)), name)

    def members(self):
        return tuple(self.table.values())

    def send(self, member, payload):
        self.sent.append(member)

    def set_deadline(self, at):
        self.deadline = at

    def remark(self, topic, text):
        self.lines.append(text)

    def bump(self, counter):
        self.counters[counter] += 1
