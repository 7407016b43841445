"""Measure RPC latency and throughput, compared with grpc.aio and ZeroMQ.

Each contender has two processes on loopback that echo 100 bytes: first one
call at a time (median latency), then 64 concurrent calls (calls per second).
CPU time is that of both processes for one call.

trio-gossip runs ask and ask_any on trio, asyncio and threads, without
encryption and with a keyring ("+keys"). grpc.aio uses a unary method without
protobuf. ZeroMQ uses a DEALER and a ROUTER under asyncio. Without keys,
trio-gossip also echoes a small pydantic model ("typed") and the same fields
with ask_json. The row "timeout" is the typed call with a timeout, and the row
"deadline" is grpc.aio with one.

All processes stay alive, and the contenders alternate in short rounds, so a
change of load affects all of them alike. Each ratio is the median of the
ratios within a round. The default run takes about a minute.

Install the other contenders with "pip install --group bench". The script names
those that are missing and runs without them.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib.util
import itertools
import json
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import harness  # noqa: F401  # makes the project importable
import pydantic
import trio

from trio_gossip import Call
from trio_gossip_transports import Keyring, open_member, start_member

PAYLOAD = b"x" * 100
CONCURRENCY = 64
OURS = [loop + keys for loop in ("trio", "asyncio", "threads") for keys in ("", "+keys")]
PEERS = {"grpc.aio": "grpc", "zeromq": "zmq"}


class Move(pydantic.BaseModel):
    room: str
    player: int
    word: str
    squares: list[int]


FIELDS = {"room": "lobby", "player": 17, "word": "gossip", "squares": [3, 4, 5, 6, 7, 8]}
MODEL = Move(**FIELDS)
TYPED = Call("typed", Move, Move)
ECHOES = {"ask_json": FIELDS, "typed": MODEL, "timeout": MODEL}


# -- client and server processes --------------------------------------------------------


def report(value):
    print(json.dumps(value), flush=True)


def commands():
    """Yield the method, the number of callers and the duration of each measurement."""
    report("ready")
    for line in sys.stdin:
        yield json.loads(line)


async def repeat(call, expected, end, times):
    while (began := time.perf_counter()) < end:
        if await call() != expected:
            raise AssertionError("the response differs from the request")
        times.append(time.perf_counter() - began)


def summary(times, began):
    return [len(times), time.perf_counter() - began, statistics.median(times)]


async def drive_asyncio(calls):
    pending = commands()
    while command := await asyncio.to_thread(next, pending, None):
        method, callers, seconds = command
        times, began = [], time.perf_counter()
        loops = (
            repeat(calls[method], ECHOES.get(method, PAYLOAD), began + seconds, times)
            for _ in range(callers)
        )
        await asyncio.gather(*loops)
        report(summary(times, began))


async def drive_trio(calls):
    pending = commands()
    while command := await trio.to_thread.run_sync(next, pending, None):
        method, callers, seconds = command
        times, began = [], time.perf_counter()
        async with trio.open_nursery() as nursery:
            for _ in range(callers):
                nursery.start_soon(
                    repeat, calls[method], ECHOES.get(method, PAYLOAD), began + seconds, times
                )
        report(summary(times, began))


def drive_threads(calls):
    def loop(call, expected, end, times):
        while (began := time.perf_counter()) < end:
            if call() != expected:
                raise AssertionError("the response differs from the request")
            times.append(time.perf_counter() - began)

    with ThreadPoolExecutor(CONCURRENCY) as pool:
        for method, callers, seconds in commands():
            times, began = [], time.perf_counter()
            run = partial(loop, calls[method], ECHOES.get(method, PAYLOAD), began + seconds, times)
            for future in [pool.submit(run) for _ in range(callers)]:
                future.result()
            report(summary(times, began))


def member_arguments(kind, address):
    return {
        "name": "caller" if address else "server",
        "bind": "127.0.0.1:0",
        "join": [address] if address else [],
        "tags": {} if address else {"role": "echo"},
        "keyring": Keyring([bytes(range(32))]) if kind.endswith("+keys") else None,
    }


def calls_of(cluster):
    return {
        "ask": partial(cluster.ask, "server", "echo", PAYLOAD),
        "ask_any": partial(cluster.ask_any, "role=echo", "echo", PAYLOAD),
        "ask_json": partial(cluster.ask_json, "server", "json", FIELDS),
        "typed": partial(cluster.ask, "server", TYPED, MODEL),
        "timeout": partial(cluster.ask, "server", TYPED, MODEL, timeout=30),
    }


async def ours_async(kind, address, in_thread, drive):
    async def echo(question):
        return question.payload

    async def echo_value(value):
        return value

    async with open_member(**member_arguments(kind, address)) as cluster:
        if address:
            await cluster.wait_member("server")
            await drive(calls_of(cluster))
        else:
            cluster.answers("echo")(echo)
            cluster.answers_json("json")(echo_value)
            cluster.answers(TYPED)(echo_value)
            report(str(cluster.local.address))
            await in_thread(sys.stdin.read)


def ours_threads(kind, address):
    with start_member(**member_arguments(kind, address)) as cluster:
        if address:
            cluster.wait_member("server")
            drive_threads(calls_of(cluster))
        else:
            cluster.answers("echo")(lambda question: question.payload)
            cluster.answers_json("json")(lambda value: value)
            cluster.answers(TYPED)(lambda value: value)
            report(str(cluster.local.address))
            sys.stdin.read()


async def with_grpc(address):
    import grpc

    async def echo(request, _):
        return request

    if address:
        options = [("grpc.enable_http_proxy", 0)]
        async with grpc.aio.insecure_channel(address, options=options) as channel:
            ask = partial(channel.unary_unary("/bench/echo"), PAYLOAD)
            await drive_asyncio({"ask": ask, "deadline": partial(ask, timeout=30)})
        return
    server, methods = grpc.aio.server(), {"echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("bench", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    report(f"127.0.0.1:{port}")
    await asyncio.to_thread(sys.stdin.read)
    await server.stop(None)


async def with_zeromq(address):
    """Run a DEALER or a ROUTER under asyncio, matching responses by request id."""
    import zmq.asyncio

    socket = zmq.asyncio.Context.instance().socket(zmq.DEALER if address else zmq.ROUTER)
    waiting, numbers = {}, itertools.count()

    async def serve():
        while True:
            await socket.send_multipart(await socket.recv_multipart())

    async def read():
        while True:
            number, response = await socket.recv_multipart()
            waiting.pop(number).set_result(response)

    async def call():
        number = b"%d" % next(numbers)
        waiting[number] = future = asyncio.get_running_loop().create_future()
        await socket.send_multipart([number, PAYLOAD])
        return await future

    task = asyncio.create_task(read() if address else serve())
    if address:
        socket.connect(f"tcp://{address}")
        await drive_asyncio({"ask": call})
    else:
        socket.bind("tcp://127.0.0.1:0")
        report(socket.last_endpoint.decode().removeprefix("tcp://"))
        await asyncio.to_thread(sys.stdin.read)
    task.cancel()
    socket.close(linger=0)


def run_side(kind, address=None):
    """Run the client against ``address``, or run the server if there is no address."""
    if kind.startswith("trio"):
        trio.run(ours_async, kind, address, trio.to_thread.run_sync, drive_trio)
    elif kind.startswith("asyncio"):
        asyncio.run(ours_async(kind, address, asyncio.to_thread, drive_asyncio))
    elif kind.startswith("threads"):
        ours_threads(kind, address)
    else:
        asyncio.run(with_grpc(address) if kind == "grpc.aio" else with_zeromq(address))


# -- the comparison ---------------------------------------------------------------------


class Pair:
    """The two processes of one contender."""

    def __init__(self, kind, stack):
        self.processes = []
        self._start(stack, kind, self._start(stack, kind))

    def _start(self, stack, *arguments):
        command = [sys.executable, __file__, "--side", *arguments]
        process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        self.processes.append(process)
        return json.loads(process.stdout.readline())

    def _cpu_seconds(self):
        """Read the CPU clocks of both processes, whose ids Linux derives from the process ids."""
        return sum(time.clock_gettime((~each.pid << 3) | 2) for each in self.processes)

    def measure(self, method, callers, seconds):
        """Return the median latency (us), calls per second, and CPU time per call (us)."""
        caller, before = self.processes[1], self._cpu_seconds()
        print(json.dumps([method, callers, seconds]), file=caller.stdin, flush=True)
        count, took, median = json.loads(caller.stdout.readline())
        return 1e6 * median, count / took, 1e6 * (self._cpu_seconds() - before) / count


def spread(values, digits=0):
    low, middle, high = min(values), statistics.median(values), max(values)
    return f"{middle:,.{digits}f} ({low:,.{digits}f} to {high:,.{digits}f})"


def targets():
    """Yield the figure, the two rows whose ratio is taken, and the bound of that ratio."""
    for method in ("ask", "ask_any"):
        yield "latency", ("asyncio", method), ("grpc.aio", "ask"), 0.6
        yield "rate", ("asyncio", method), ("zeromq", "ask"), 1.0
        yield "latency", ("trio", method), ("zeromq", "ask"), 0.8
        for loop in ("trio", "asyncio", "threads"):
            yield "latency", (f"{loop}+keys", method), (loop, method), 1.3
            yield "rate", (f"{loop}+keys", method), (loop, method), 1 / 1.3
    for loop in ("trio", "asyncio", "threads"):
        yield "latency", (loop, "typed"), (loop, "ask_json"), 1.15
        yield "cpu", (loop, "timeout"), (loop, "typed"), 1.1
    yield "latency", ("asyncio", "timeout"), ("grpc.aio", "deadline"), 0.65


def print_results(rows):
    print(
        f"{'':21}{'one call, us':>24}{'CPU us':>8}"
        f"{f'{CONCURRENCY} concurrent, calls/s':>30}{'CPU us':>8}"
    )
    for (kind, method), row in rows.items():
        cpu, cpu_many = (statistics.median(row[each]) for each in ("cpu", "cpu_many"))
        label = kind if kind in PEERS and method == "ask" else f"{kind} {method}"
        latency, rate = spread(row["latency"]), spread(row["rate"])
        print(f"{label:21}{latency:>24}{cpu:8.0f}{rate:>30}{cpu_many:8.0f}")
    print()
    for figure, ours, other, bound in targets():
        if ours in rows and other in rows:
            ratios = [a / b for a, b in zip(rows[ours][figure], rows[other][figure], strict=True)]
            ratio = statistics.median(ratios)
            word, is_met = (
                ("most", ratio <= bound) if figure != "rate" else ("least", ratio >= bound)
            )
            label = f"{figure} of {' '.join(ours)} / {other[other[0] == ours[0]]}"
            verdict = "ok" if is_met else "MISSED"
            print(f"{label:43}{spread(ratios, 2):>22}  at {word} {bound:.2f}: {verdict}")


def compare(kinds, rounds, seconds):
    print(f"Python {sys.version.split()[0]}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
    rows = {}
    with ExitStack() as stack:
        pairs = {}
        for kind in kinds:
            if kind in PEERS and importlib.util.find_spec(PEERS[kind]) is None:
                print(f"{kind} is not installed, and is left out: pip install --group bench")
                continue
            pairs[kind] = Pair(kind, stack)
            pairs[kind].measure("ask", CONCURRENCY, seconds / 2)  # warm-up
            values = () if kind.endswith("+keys") else ECHOES
            theirs = ("ask", "deadline") if kind == "grpc.aio" else ("ask",)
            for method in theirs if kind in PEERS else ("ask", "ask_any", *values):
                rows[kind, method] = defaultdict(list)
        for number in range(rounds):
            for kind, method in reversed(rows) if number % 2 else rows:
                latency, _, cpu = pairs[kind].measure(method, 1, seconds)
                _, rate, cpu_many = pairs[kind].measure(method, CONCURRENCY, seconds)
                figures = {"latency": latency, "cpu": cpu, "rate": rate, "cpu_many": cpu_many}
                for name, value in figures.items():
                    rows[kind, method][name].append(value)
    print_results(rows)
    print(f"load {os.getloadavg()[0]:.1f}")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--kinds",
        nargs="+",
        choices=[*OURS, *PEERS],
        default=[*OURS, *PEERS],
        metavar="KIND",
        help="contenders to run (default all): %(choices)s",
    )
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds (default 5)")
    parser.add_argument("--seconds", type=float, default=0.35, help="duration of each measurement")
    parser.add_argument("--quick", action="store_true", help="run one short round")
    parser.add_argument("--side", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.side:
        run_side(*options.side)
    elif options.quick:
        compare(options.kinds, 1, 0.1)
    else:
        compare(options.kinds, options.rounds, options.seconds)


if __name__ == "__main__":
    main()
