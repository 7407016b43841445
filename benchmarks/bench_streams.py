"""Measure streaming calls, compared with the server streaming of grpc.aio.

Each contender has two asyncio processes on loopback. trio-gossip encrypts its
traffic, and grpc.aio does not. CPU time and memory are those of both processes.
The reader checks every item.

  rate:   One stream of 20-byte items, as fast as possible.
  paced:  100 streams of 30 such items a second, evenly spread in time.
  memory: A reader takes one item of 1,000 bytes from an endless stream, and
          sleeps. Growth is measured over two consecutive periods, so buffers
          can fill in the first. This runs first, while no freed memory hides it.

"bytes" is a handler with a plain name, and "typed" a StreamCall of str.
grpc.aio sends bytes without protobuf. The contenders alternate, and ratios are
taken within a round. Install grpc.aio with "pip install --group bench".
"""

from __future__ import annotations

import argparse
import asyncio
import importlib.util
import json
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, asynccontextmanager
from typing import NamedTuple

from common.harness import Measure, describe_run, finish, print_measures
from common.processes import Children

from trio_gossip import StreamCall, open_member
from trio_gossip_transports import Keyring

GRPC = "grpc.aio"
TYPED = StreamCall("typed", dict[str, float], str)
STREAMS = 100
INTERVAL = 1 / 30


# -- client and server processes --------------------------------------------------------


async def produce(letter, size, count, interval):
    began = time.monotonic()
    for number in range(int(count)):
        if interval:
            await asyncio.sleep(began + number * interval - time.monotonic())
        yield letter * int(size)


@asynccontextmanager
async def open_ours(kind, address):
    """Yield the server's address or, in the client, a function that opens a stream."""

    async def plain(question):
        async for item in produce(b"x", **json.loads(question.payload)):
            yield item

    async def typed(plan):
        async for item in produce("x", **plan):
            yield item

    def stream(**plan):
        if kind == "typed":
            return cluster.stream("server", TYPED, plan)
        return cluster.stream("server", "plain", json.dumps(plan).encode())

    name = "caller" if address else "server"
    seeds = [address] if address else []
    keyring = Keyring([bytes(range(32))])
    async with open_member(name, bind="127.0.0.1:0", join=seeds, keyring=keyring) as cluster:
        cluster.answers("plain")(plain)
        cluster.answers(TYPED)(typed)
        await cluster.wait_member("server")
        yield stream if address else str(cluster.local.address)


@asynccontextmanager
async def open_grpc(address):
    import grpc

    async def items(request, _):
        async for item in produce(b"x", **json.loads(request)):
            yield item

    @asynccontextmanager
    async def stream(**plan):
        call = method(json.dumps(plan).encode())
        yield aiter(call)
        call.cancel()

    if address:
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            method = channel.unary_stream("/bench/items")
            yield stream
        return
    methods = {"items": grpc.unary_stream_rpc_method_handler(items)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("bench", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    yield f"127.0.0.1:{port}"
    await server.stop(None)


async def read(stream, count, interval, delay):
    await asyncio.sleep(delay)
    async with stream(size=20, count=count, interval=interval) as items:
        async for item in items:
            count -= len(item) == 20
    if count:
        raise AssertionError(f"{count} items are missing")


async def run_side(kind, address=None):
    """Execute the commands on standard input. Without an address, this is the server."""
    opened = open_grpc(address) if kind == GRPC else open_ours(kind, address)
    async with opened as side, AsyncExitStack() as held:
        while line := await asyncio.to_thread(sys.stdin.readline):
            command = json.loads(line)
            began = time.perf_counter()
            response = {"done": command["do"]}
            match command:
                case {"do": "address"}:
                    response["address"] = side
                case {"do": "read", "streams": streams, "count": count, "interval": interval}:
                    delays = (interval * number / streams for number in range(streams))
                    await asyncio.gather(*(read(side, count, interval, each) for each in delays))
                    response["rate"] = streams * count / (time.perf_counter() - began)
                case {"do": "hold"}:
                    endless = side(size=1000, count=1e12, interval=0)
                    await anext(await held.enter_async_context(endless))
                case {"do": "release"}:
                    await held.aclose()
            print(json.dumps(response), flush=True)


# -- the comparison ---------------------------------------------------------------------


class Reading(NamedTuple):
    """The items per second, and the CPU time of one item in microseconds."""

    rate: float
    cpu_us: float


class Contender:
    def __init__(self, children, kind):
        command = [sys.executable, __file__, "--side", kind]
        self.request = children.request
        self.server = children.start(f"{kind} server", command)
        address = self.request(self.server, "address")["address"]
        self.client = children.start(f"{kind} client", [*command, address])
        self.read(1, 10)  # connect

    def read(self, streams, count, interval=0):
        """Measure reading ``count`` items from each of ``streams`` streams."""
        before = self.server.cpu_seconds() + self.client.cpu_seconds()
        line = self.request(self.client, "read", streams=streams, count=count, interval=interval)
        used = self.server.cpu_seconds() + self.client.cpu_seconds() - before
        return Reading(line["rate"], 1e6 * used / (streams * count))

    def megabytes(self):
        return self.server.resident_megabytes() + self.client.resident_megabytes()

    def measure_growth(self, seconds):
        """Return the growth of memory in each of two periods in which the reader sleeps."""
        before = self.megabytes()
        self.request(self.client, "hold")
        time.sleep(seconds)
        filled = self.megabytes()
        time.sleep(seconds)
        after = self.megabytes()
        self.request(self.client, "release")
        return filled - before, after - filled


def rows(figures, unit, **target):
    """Return a row for each contender, and one for each ratio to grpc.aio."""
    measures = [Measure(kind, unit, samples) for kind, samples in figures.items()]
    for kind in ("bytes", "typed") if GRPC in figures else ():
        ratios = [a / b for a, b in zip(figures[kind], figures[GRPC], strict=True)]
        measures.append(Measure(f"{kind} / {GRPC}", "ratio", ratios, **target))
    return measures


def compare(rounds, seconds):
    describe_run("Streaming calls", {"rounds": rounds, "seconds": seconds})
    kinds = ["bytes", "typed", GRPC]
    if importlib.util.find_spec("grpc") is None:
        print(f"{kinds.pop()} is not installed, and is left out: pip install --group bench")
    rates = defaultdict(list)
    costs = defaultdict(list)
    paces = defaultdict(list)
    memory = []
    with Children() as children:
        contenders = {kind: Contender(children, kind) for kind in kinds}
        counts = {}
        for kind, contender in contenders.items():
            first, second = contender.measure_growth(seconds)
            memory.append(Measure(f"{kind}, first period", "MB", [first]))
            aim = None if kind == GRPC else 0.5
            memory.append(Measure(f"{kind}, second period", "MB", [second], aim=aim))
            counts[kind] = 1 + int(contender.read(1, 2000).rate * seconds / 2)
        for number in range(rounds):
            order = kinds[::-1] if number % 2 else kinds
            for kind in order:
                rates[kind].append(contenders[kind].read(1, counts[kind]).rate)
            for kind in order:
                pace, cost = contenders[kind].read(STREAMS, round(seconds / INTERVAL), INTERVAL)
                paces[kind].append(pace)
                costs[kind].append(cost)
    print_measures("One stream", rows(rates, "items/s", aim=2, at_least=True))
    print_measures("Paced streams: CPU time of an item", rows(costs, "us", aim=1))
    print_measures("Paced streams: rate reached", rows(paces, "items/s"))
    print_measures("Growth of memory while the reader sleeps", memory)
    finish()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for flag, size, text in (
        ("--short", (5, 1), "run five rounds in about 35 seconds, instead of two minutes"),
        ("--quick", (1, 0.1), "run one very short round"),
    ):
        parser.add_argument(flag, dest="size", action="store_const", const=size, help=text)
    parser.add_argument("--side", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.side:
        asyncio.run(run_side(*options.side))
    else:
        compare(*options.size or (7, 3))


if __name__ == "__main__":
    main()
