"""Helpers for a ``Bench`` that has reaped members and then receives claims about them."""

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
"""Settings that disable attempts to reconnect to failed members."""


def bench_with_reaped(*names, left=False, sought=False, **changes):
    """Return a bench that knows "b" and has reaped ``names`` (default "a") at incarnation 1.

    The bench tries to reconnect to the reaped members only if ``sought`` is true.
    """
    bench = Bench(**(QUIET | ({} if sought else UNSOUGHT) | changes))
    names = names or ("a",)
    bench.know("b", *names)
    for name in names:
        bench.receive("b", Dead(1, name, name if left else "b"))
    bench.wait(20.0)
    assert all(bench.engine.member(name) is None for name in names)
    bench.clear()
    return bench


def accept_table(bench, *records, peer="b"):
    """Accept a push/pull in which ``peer`` sends ``records`` and its own record."""
    own = record(peer, bench.member(peer).incarnation if bench.engine.member(peer) else 1)
    exchange = bench.accept(peer)
    known = {each.name for each in records}
    bench.frames(exchange, *table(*records, *([] if peer in known else [own]), source=peer))
    bench.frames_sent(exchange)
    bench.wait(0.01)


def pings_to(bench, name="a"):
    """Return the sent packets that contain a ping for ``name``."""
    return [
        sent
        for sent in bench.sent
        if any(type(message) is Ping and message.target == name for message in sent.messages)
    ]


def ack(bench, name="a", source="a"):
    """Ack the last ping that was sent to ``name``."""
    (ping,) = (each for each in pings_to(bench, name)[-1].messages if type(each) is Ping)
    bench.receive(source, Ack(ping.sequence))
