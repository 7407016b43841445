"""Helpers for streams on a ``Bench``: membership tables, joins and refusals."""

import struct

from tests.engine.bench import address_of
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec.messages import Record, Refusal, SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine import CloseExchange


def record(name, incarnation=1, state=0, **changes):
    values = {
        "address": address_of(name),
        "meta": b"",
        "versions": VERSIONS_DEFAULT,
        "incarnation": incarnation,
        "state": state,
    }
    return Record(name, **(values | changes))


def table(*records, source="peer", joining=False):
    lives = [record.life for record in records]
    return [
        SyncOpen(source, address_of(source), joining),
        SyncMembers(list(records)),
        SyncEnd(len(records), struct.pack(f">{len(lives)}Q", *lives) if any(lives) else b""),
    ]


def closes(bench, exchange):
    return [
        output
        for output in bench.outputs
        if isinstance(output, CloseExchange) and output.exchange == exchange
    ]


def join(bench, seed="peer", token=1):
    bench.do("join", address_of(seed), token=token)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange)
    return exchange


def refusal_of(bench, exchange):
    frames = bench.frames_sent(exchange)
    assert isinstance(frames[-1], Refusal)
    assert closes(bench, exchange) == [CloseExchange(exchange, drain=True)]
    return frames[-1]
