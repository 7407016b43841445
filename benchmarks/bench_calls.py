"""RPC between two processes on loopback, beside grpc.aio and ZeroMQ: ``python bench_calls.py``.

Each contender echoes 100 bytes, one call at a time and then 64 at once. All processes stay alive,
and the contenders take turns in short rounds, so a change of load affects all of them alike. Ratios
are taken within each round. The default run takes about a minute.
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
import trio

from trio_gossip_transports import Keyring, open_member, start_member

PAYLOAD = b"x" * 100
AT_ONCE = 64
OURS = [loop + keys for loop in ("trio", "asyncio", "threads") for keys in ("", "+keys")]
PEERS = {"grpc.aio": "grpc", "zeromq": "zmq"}


# -- the calling and the serving process ------------------------------------------------


def report(value):
    print(json.dumps(value), flush=True)


def orders():
    """Yield the method, the number of callers and the seconds of each measurement."""
    report("ready")
    for line in sys.stdin:
        yield json.loads(line)


async def repeat(call, end, times):
    while (began := time.perf_counter()) < end:
        if await call() != PAYLOAD:
            raise AssertionError("the response differs from the request")
        times.append(time.perf_counter() - began)


def summary(times, began):
    return [len(times), time.perf_counter() - began, statistics.median(times)]


async def drive_asyncio(calls):
    pending = orders()
    while order := await asyncio.to_thread(next, pending, None):
        method, callers, seconds = order
        times, began = [], time.perf_counter()
        loops = (repeat(calls[method], began + seconds, times) for _ in range(callers))
        await asyncio.gather(*loops)
        report(summary(times, began))


async def drive_trio(calls):
    pending = orders()
    while order := await trio.to_thread.run_sync(next, pending, None):
        method, callers, seconds = order
        times, began = [], time.perf_counter()
        async with trio.open_nursery() as nursery:
            for _ in range(callers):
                nursery.start_soon(repeat, calls[method], began + seconds, times)
        report(summary(times, began))


def drive_threads(calls):
    def loop(call, end, times):
        while (began := time.perf_counter()) < end:
            if call() != PAYLOAD:
                raise AssertionError("the response differs from the request")
            times.append(time.perf_counter() - began)

    with ThreadPoolExecutor(AT_ONCE) as pool:
        for method, callers, seconds in orders():
            times, began = [], time.perf_counter()
            run = partial(loop, calls[method], began + seconds, times)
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
    }


async def ours_async(kind, address, in_thread, drive):
    async def echo(question):
        return question.payload

    async with open_member(**member_arguments(kind, address)) as cluster:
        if address:
            await cluster.wait_member("server")
            await drive(calls_of(cluster))
        else:
            cluster.answers("echo")(echo)
            report(str(cluster.local.address))
            await in_thread(sys.stdin.read)


def ours_threads(kind, address):
    with start_member(**member_arguments(kind, address)) as cluster:
        if address:
            cluster.wait_member("server")
            drive_threads(calls_of(cluster))
        else:
            cluster.answers("echo")(lambda question: question.payload)
            report(str(cluster.local.address))
            sys.stdin.read()


async def with_grpc(address):
    import grpc

    async def echo(request, _):
        return request

    if address:
        options = [("grpc.enable_http_proxy", 0)]
        async with grpc.aio.insecure_channel(address, options=options) as channel:
            await drive_asyncio({"ask": partial(channel.unary_unary("/bench/echo"), PAYLOAD)})
        return
    server, methods = grpc.aio.server(), {"echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("bench", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    report(f"127.0.0.1:{port}")
    await asyncio.to_thread(sys.stdin.read)
    await server.stop(None)


async def with_zeromq(address):
    """Use a DEALER and a ROUTER under asyncio, with a number that matches each response."""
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
    """Call the server at an address, or be the server."""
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
        """Return the median microseconds of a call, calls a second, and CPU microseconds a call."""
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


def print_results(rows):
    print(
        f"{'':21}{'one call, us':>24}{'CPU us':>8}{f'{AT_ONCE} at once, calls/s':>30}{'CPU us':>8}"
    )
    for (kind, method), row in rows.items():
        cpu, cpu_many = (statistics.median(row[each]) for each in ("cpu", "cpu_many"))
        label = kind if kind in PEERS else f"{kind} {method}"
        latency, rate = spread(row["latency"]), spread(row["rate"])
        print(f"{label:21}{latency:>24}{cpu:8.0f}{rate:>30}{cpu_many:8.0f}")
    print()
    for figure, ours, other, bound in targets():
        if ours in rows and other in rows:
            ratios = [a / b for a, b in zip(rows[ours][figure], rows[other][figure], strict=True)]
            ratio = statistics.median(ratios)
            word, is_met = (
                ("most", ratio <= bound) if figure == "latency" else ("least", ratio >= bound)
            )
            label = f"{figure} of {' '.join(ours)} / {other[0]}"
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
            pairs[kind].measure("ask", AT_ONCE, seconds / 2)  # warms up
            for method in ("ask",) if kind in PEERS else ("ask", "ask_any"):
                rows[kind, method] = defaultdict(list)
        for number in range(rounds):
            for kind, method in reversed(rows) if number % 2 else rows:
                latency, _, cpu = pairs[kind].measure(method, 1, seconds)
                _, rate, cpu_many = pairs[kind].measure(method, AT_ONCE, seconds)
                figures = {"latency": latency, "cpu": cpu, "rate": rate, "cpu_many": cpu_many}
                for name, value in figures.items():
                    rows[kind, method][name].append(value)
    print_results(rows)
    print(f"load {os.getloadavg()[0]:.1f}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kinds", nargs="+", choices=[*OURS, *PEERS], default=[*OURS, *PEERS])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.35, help="of each measurement")
    parser.add_argument("--quick", action="store_true", help="one short round")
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
