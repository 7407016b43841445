"""The engine follows the table of verdicts for every pair of member state and claim."""

from __future__ import annotations

import random

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Alive, Dead, Suspect
from trio_gossip.engine import Engine, Notify
from trio_gossip.engine.membership._transitions import VERDICTS, Verdict

INCARNATION = 1000
CODEC = NativeCodec()
EVENTS = {
    "MemberSuspected": Verdict.SUSPECTED,
    "MemberRecovered": Verdict.RECOVERED,
    "MemberFailed": Verdict.FAILED,
    "MemberLeft": Verdict.LEFT,
}
COUNTED = {
    "suspicion_confirmed": Verdict.CONFIRMED,
    "alive_stale": Verdict.OLD,
    "accusation_stale": Verdict.OLD,
    "suspect_unknown": Verdict.IGNORED,
    "dead_unknown": Verdict.IGNORED,
}


@pytest.mark.parametrize("kind", ["alive", "suspect", "dead", "goodbye"])
@pytest.mark.parametrize("held", VERDICTS)
def test_the_engine_follows_the_verdict_table(held, kind):
    at, above = VERDICTS[held][kind]
    assert outcome(held, kind, INCARNATION) is at
    assert outcome(held, kind, INCARNATION + 1) is above
    assert outcome(held, kind, INCARNATION - 1) is (at if held is None else Verdict.OLD)


def outcome(held, kind, incarnation):
    """Return the effect of a claim about member ``x``, as seen in events and counters."""
    engine = engine_that_holds(held)
    before = dict(engine.statistics().counters)
    known = engine.member("x")
    outputs = deliver(engine, claim(kind, incarnation))
    events = [type(output.event).__name__ for output in outputs if isinstance(output, Notify)]
    if events == ["MemberJoined"]:
        return Verdict.JOINED if known is None else Verdict.RETURNED
    if events:
        (event,) = events
        return EVENTS[event]
    counters = engine.statistics().counters
    for name, verdict in COUNTED.items():
        if counters.get(name, 0) > before.get(name, 0):
            return verdict
    after = engine.member("x")
    if after.incarnation == known.incarnation:
        return Verdict.WITNESSED
    return Verdict.SUSPECTED_ANEW if after.state == "suspect" else Verdict.RENEWED


def engine_that_holds(held):
    """Return an engine that knows three other members, and has ``x`` in the state ``held``."""
    engine = Engine(
        Config(name="me"), Address("10.0.0.1", 7946), rng=random.Random(0), packet_limit=1400
    )
    engine.start(now=0.0)
    for number, name in enumerate("bcd", start=2):
        deliver(engine, alive(name, number, INCARNATION))
    if held is not None:
        deliver(engine, alive("x", 9, INCARNATION))
    if held == "suspect":
        deliver(engine, Suspect(INCARNATION, "x", "b"))
    elif held in ("failed", "left"):
        deliver(engine, Dead(INCARNATION, "x", "b" if held == "failed" else "x"))
    return engine


def claim(kind, incarnation):
    if kind == "alive":
        return alive("x", 9, incarnation)
    if kind == "suspect":
        return Suspect(incarnation, "x", "c")
    return Dead(incarnation, "x", "c" if kind == "dead" else "x")


def alive(name, number, incarnation):
    return Alive(incarnation, name, Address(f"10.0.0.{number}", 7946), b"", VERSIONS_DEFAULT)


def deliver(engine, message):
    packet = CODEC.pack([CODEC.encode(message)])
    return engine.receive_packet(packet, Address("10.0.0.2", 7946), now=0.0)
