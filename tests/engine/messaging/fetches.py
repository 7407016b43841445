"""Long broadcasts, and the peer's side of their fetch."""

from trio_gossip.codec._services import LAZY_PUSH_SERVICE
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


def fetch_from(bench, counter):
    """Fetch one of the bench's own long broadcasts, as member ``a``."""
    epoch = bench.engine.local.incarnation
    broadcast_id = epoch.to_bytes(8, "big") + counter.to_bytes(8, "big") + b"me"
    bench.frames(bench.accept("a"), ServiceRequest("a", "me", LAZY_PUSH_SERVICE, broadcast_id))
