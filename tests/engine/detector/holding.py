"""Helpers that give a ``Bench`` lifelines, and break them."""

from tests.engine.bench import Bench, address_of
from tests.engine.detecting import CALM
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import LineHeld, LineOpen
from trio_gossip.engine import WatchExchange


def held(*names, works=True, **changes):
    """Return a bench whose peers accept all the lifelines that it dials."""
    bench = Bench(watches=True, **(CALM | {"ring_interval": 1.0} | changes))
    bench.know(*names)
    bench.answer(*names)
    for _ in range(4):
        bench.wait(1.0)
        hold_all(bench, works=works)
    bench.wait(20.0)
    bench.clear()
    return bench


def hold_all(bench, *, works=True):
    """Accept every stream that was dialled for a lifeline."""
    for opened in bench.opened():
        bench.do("exchange_opened", opened.exchange)
        if bench.frames_sent(opened.exchange) != [LineOpen("me", opened.peer_name or "")]:
            continue
        bench.frames(opened.exchange, LineHeld())
        if WatchExchange(opened.exchange, bench.config.lifeline_idle) in bench.outputs:
            bench.do("exchange_watched", opened.exchange, works)
    bench.outputs.clear()


def lines(bench):
    """Return the exchange of each outgoing lifeline by member name, nearest member first."""
    lifelines = bench.engine._components.lifelines
    return {name: lifelines._ours[name].exchange for name in lifelines._next}


def break_lifeline(bench, name, failure):
    exchange = lines(bench)[name]
    bench.do("exchange_failed", exchange, failure)


def break_nearest(bench, failure=DialFailure.ENDED):
    """Break the lifeline to the nearest member, and return that member's name."""
    name = next(iter(lines(bench)))
    bench.answering.discard(address_of(name))
    break_lifeline(bench, name, failure)
    bench.wait(0.001)
    return name


def accept_stream(bench, frame, source="a"):
    """Accept a stream that starts with ``frame``; return the exchange and the response frames."""
    exchange = bench.accept(source)
    bench.frames(exchange, frame)
    return exchange, bench.frames_sent(exchange)
