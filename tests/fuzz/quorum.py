"""Fuzz target for the datagrams in which members compare the setting ``quorum``."""

from tests.fuzz.steps import read_steps, step, timed
from tests.services.quorum.surveyed import UNSET, SurveyHost
from trio_gossip.services._quorum import wire


def quorum_messages(data):
    """Feed datagrams of ``b`` to a survey, which must neither name ``c`` nor stop asking it."""
    host = SurveyHost("b", "c")
    host.tick()
    for _, chunk in read_steps(data):
        timed(host.survey.news_untrusted, chunk, "b")
        assert "c" in host.tick()
        assert all(names == ["b"] for names in host.survey.mismatches.values())


def quorum_seeds():
    """Yield the name and bytes of each seed input."""
    yield "request", step(0, wire.encode(wire.Message(wire.REQUEST, 1, UNSET)))
    yield "response", step(0, wire.encode(wire.Message(wire.RESPONSE, 1, UNSET)))
