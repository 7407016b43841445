"""A bench that has buried members, and what is then said of them."""

from tests.engine.bench import NEVER, UNPROBED, Bench
from tests.engine.exchanging import record, table
from trio_gossip.codec.messages import Ack, Dead, Ping

QUIET = {
    **UNPROBED,
    "push_pull_interval": NEVER,
    "rejoin_interval": NEVER,
    "reap_time": 0.2,
    "gossip_to_dead_time": 0.1,
}

UNSOUGHT = {"rejoin_memory": 1e-3}
"""A failed member is not looked for."""


def buried(*names, left=False, sought=False, **changes):
    """A bench that knows "b" and has reaped ``names``, by default "a", at incarnation 1. It looks
    for them only if they are ``sought``."""
    bench = Bench(**(QUIET | ({} if sought else UNSOUGHT) | changes))
    names = names or ("a",)
    bench.know("b", *names)
    for name in names:
        bench.receive("b", Dead(1, name, name if left else "b"))
    bench.wait(20.0)
    assert all(bench.engine.member(name) is None for name in names)
    bench.clear()
    return bench


def told(bench, *records, peer="b"):
    """A peer opens an exchange and tells of these members and of itself."""
    own = record(peer, bench.member(peer).incarnation if bench.engine.member(peer) else 1)
    exchange = bench.accept(peer)
    known = {each.name for each in records}
    bench.frames(exchange, *table(*records, *([] if peer in known else [own]), source=peer))
    bench.frames_sent(exchange)
    bench.wait(0.01)


def asked(bench, name="a"):
    """The packets in which a member was asked."""
    return [
        sent
        for sent in bench.sent
        if any(type(message) is Ping and message.target == name for message in sent.messages)
    ]


def ack(bench, name="a", source="a"):
    """Answer the last ping of a member."""
    (ping,) = (each for each in asked(bench, name)[-1].messages if type(each) is Ping)
    bench.receive(source, Ack(ping.sequence))
