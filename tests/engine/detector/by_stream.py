"""A peer that responds only over streams."""

from tests.engine.detecting import (
    start_probe,
    streams_to,
    watching,
)
from trio_gossip.codec.messages import (
    StreamAck,
)


def answering_by_stream(probes=2):
    """Return a bench with updates for ``x``, which has acked its probes only by stream."""
    bench = watching("x", "a")
    for _ in range(probes):
        start_probe(bench)
        exchange = streams_to(bench, "x")[-1]
        bench.do("exchange_opened", exchange)
        [stream_ping] = bench.frames_sent(exchange)
        bench.frames(exchange, StreamAck(stream_ping.sequence))
        bench.wait(1.0)
    bench.clear()
    bench.do("broadcast", b"news")
    bench.wait(2.0)
    return bench
