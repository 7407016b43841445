"""Long broadcasts, and the peer's side of their fetch."""

from trio_gossip.codec.messages import (
    ServiceAnswer,
    ServiceRequest,
)

LONG = b"long" * 1000


def last_fetch(bench):
    """Return the exchange, the request frame and the peer's address for the latest fetch."""
    opened = bench.opened()[-1]
    bench.do("exchange_opened", opened.exchange)
    (request,) = bench.frames_sent(opened.exchange)
    assert isinstance(request, ServiceRequest)
    return opened.exchange, request, opened.address


def respond_to_fetch(bench, payload=LONG):
    """Respond to the latest fetch with ``payload``, and return the payload of the request."""
    exchange, request, _ = last_fetch(bench)
    bench.frames(exchange, ServiceAnswer(payload))
    return request.payload
