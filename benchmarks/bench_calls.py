"""Measure RPC latency and throughput, compared with gRPC and ZeroMQ.

Each contender has two processes on loopback that echo 100 bytes: first one
call at a time (median latency), then 64 concurrent calls (calls per second).
CPU time is that of both processes for one call.

trio-gossip runs ask and ask_any on trio, asyncio and threads, with
plain=True and with a keyring ("+keys"). grpc.aio uses a unary method without
protobuf. ZeroMQ uses a DEALER and a ROUTER under asyncio. Without encryption,
trio-gossip also echoes a small pydantic model ("typed") and the same fields
with ask_json. The row "timeout" is the typed call with a timeout, and the row
"deadline" is a call of bytes with one. "grpc.sync" is synchronous gRPC with a
pool of threads on each side. The last table shows what a timeout and types
each add to a call of bytes on asyncio, beside grpc.aio.

All processes stay alive, and the contenders alternate in short rounds, so a
change of load affects all of them alike. Each ratio is the median of the
ratios within a round. The default run takes about a minute and a half.

With --applications, the script instead takes five ratios of what applications
mostly do, in 15 rounds and about a minute. All these calls have a timeout:

  - blocking ask to a plain handler, against grpc.sync: latency
  - the same from 16 threads: calls per second
  - the typed call on asyncio, against grpc.aio: latency
  - writing and reading a small model that leaves its defaults unset, against
    pydantic by hand: CPU time. Both use an expiring map of a lone member.
  - ask_owner against ask, from threads: CPU time

Install the other contenders with "pip install --group bench". The script names
those that are missing and runs without them.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib.util
import itertools
import json
import logging
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import pydantic
import trio
from common.harness import load_average, spread

from trio_gossip import Call, SharedValue, open_member, start_member
from trio_gossip_transports import Keyring

PAYLOAD = b"x" * 100
CONCURRENCY = 64
TIMEOUT_SECONDS = 30
OURS = [loop + keys for loop in ("trio", "asyncio", "threads") for keys in ("", "+keys")]
PEERS = {"grpc.aio": "grpc", "grpc.sync": "grpc", "zeromq": "zmq"}


class Move(pydantic.BaseModel):
    room: str
    player: int
    word: str
    squares: list[int]


class Item(pydantic.BaseModel):
    id: int
    title: str
    tags: list[str] = []
    price: float | None = None


FIELDS = {"room": "lobby", "player": 17, "word": "gossip", "squares": [3, 4, 5, 6, 7, 8]}
MODEL = Move(**FIELDS)
TYPED = Call("typed", Move, Move)
ECHOES = {"ask_json": FIELDS, "typed": MODEL, "timeout": MODEL}
STYLES = [
    ("bytes", "ask", "ask"),
    ("bytes with a timeout", "deadline", "deadline"),
    ("typed", "typed", "ask"),
    ("typed with a timeout", "timeout", "deadline"),
]
"""The label of each style of call, its method here, and the nearest method of gRPC."""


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
        times = []
        began = time.perf_counter()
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
        times = []
        began = time.perf_counter()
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
            times = []
            began = time.perf_counter()
            run = partial(loop, calls[method], ECHOES.get(method, PAYLOAD), began + seconds, times)
            for future in [pool.submit(run) for _ in range(callers)]:
                future.result()
            report(summary(times, began))


def member_arguments(kind, address):
    # The rows without keys are compared with contenders that do not encrypt.
    is_encrypted = kind.endswith("+keys")
    return {
        "name": "caller" if address else "server",
        "bind": "127.0.0.1:0",
        "join": [address] if address else [],
        "tags": {} if address else {"role": "echo"},
        "keyring": Keyring([bytes(range(32))]) if is_encrypted else None,
        "plain": not is_encrypted,
    }


def calls_of(cluster):
    return {
        "ask": partial(cluster.ask, "server", "echo", PAYLOAD),
        "ask_any": partial(cluster.ask_any, "role=echo", "echo", PAYLOAD),
        "ask_json": partial(cluster.ask_json, "server", "json", FIELDS),
        "typed": partial(cluster.ask, "server", TYPED, MODEL),
        "timeout": partial(cluster.ask, "server", TYPED, MODEL, timeout=TIMEOUT_SECONDS),
        "deadline": partial(cluster.ask, "server", "echo", PAYLOAD, timeout=TIMEOUT_SECONDS),
        "ask_owner": partial(
            cluster.ask_owner, "key", "echo", PAYLOAD, tag="role=echo", timeout=TIMEOUT_SECONDS
        ),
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
            await drive_asyncio({"ask": ask, "deadline": partial(ask, timeout=TIMEOUT_SECONDS)})
        return
    server = grpc.aio.server()
    methods = {"echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("bench", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    report(f"127.0.0.1:{port}")
    await asyncio.to_thread(sys.stdin.read)
    await server.stop(None)


def with_sync_grpc(address):
    import grpc

    if address:
        with grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
            ask = partial(channel.unary_unary("/bench/echo"), PAYLOAD)
            drive_threads({"ask": ask, "deadline": partial(ask, timeout=TIMEOUT_SECONDS)})
        return
    methods = {"echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
    service = grpc.method_handlers_generic_handler("bench", methods)
    server = grpc.server(ThreadPoolExecutor(CONCURRENCY), handlers=[service])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    report(f"127.0.0.1:{port}")
    sys.stdin.read()
    server.stop(None)


async def with_zeromq(address):
    """Run a DEALER or a ROUTER under asyncio, matching responses by request id."""
    import zmq.asyncio

    socket = zmq.asyncio.Context.instance().socket(zmq.DEALER if address else zmq.ROUTER)
    waiting = {}
    numbers = itertools.count()

    async def serve():
        while True:
            await socket.send_multipart(await socket.recv_multipart())

    async def read():
        while True:
            number, response = await socket.recv_multipart()
            waiting.pop(number).set_result(response)

    async def call():
        number = b"%d" % next(numbers)
        future = asyncio.get_running_loop().create_future()
        waiting[number] = future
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
    elif kind == "grpc.sync":
        with_sync_grpc(address)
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
        _, caller = self.processes
        before = self._cpu_seconds()
        print(json.dumps([method, callers, seconds]), file=caller.stdin, flush=True)
        count, took, median = json.loads(caller.stdout.readline())
        return 1e6 * median, count / took, 1e6 * (self._cpu_seconds() - before) / count


def divide(ours, other):
    """Return the ratio of two figures within each round."""
    return [a / b for a, b in zip(ours, other, strict=True)]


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


def print_ratio(label, ratios, figure, bound):
    ratio = statistics.median(ratios)
    if figure == "rate":
        word = "least"
        is_met = ratio >= bound
    else:
        word = "most"
        is_met = ratio <= bound
    verdict = "ok" if is_met else "MISSED"
    print(f"{label:43}{spread(ratios, 2):>22}  at {word} {bound:.2f}: {verdict}")


def print_results(rows):
    print(
        f"{'':21}{'one call, us':>24}{'CPU us':>8}"
        f"{f'{CONCURRENCY} concurrent, calls/s':>30}{'CPU us':>8}"
    )
    for (kind, method), row in rows.items():
        cpu, cpu_many = (statistics.median(row[each]) for each in ("cpu", "cpu_many"))
        label = kind if kind in PEERS and method == "ask" else f"{kind} {method}"
        latency = spread(row["latency"])
        rate = spread(row["rate"])
        print(f"{label:21}{latency:>24}{cpu:8.0f}{rate:>30}{cpu_many:8.0f}")
    print()
    for figure, ours, other, bound in targets():
        if ours in rows and other in rows:
            ratios = divide(rows[ours][figure], rows[other][figure])
            our_kind, our_method = ours
            other_kind, other_method = other
            difference = other_method if other_kind == our_kind else other_kind
            label = f"{figure} of {our_kind} {our_method} / {difference}"
            print_ratio(label, ratios, figure, bound)


def print_styles(rows):
    """Print the latency of each style of call on asyncio, beside plain bytes and grpc.aio."""
    if ("asyncio", "ask") not in rows:
        return
    plain = rows["asyncio", "ask"]["latency"]
    print(f"\n{'on asyncio':21}{'one call, us':>24}{'/ bytes':>22}{'/ grpc.aio':>22}")
    for label, method, grpc_method in STYLES:
        latency = rows["asyncio", method]["latency"]
        line = f"{label:21}{spread(latency):>24}{spread(divide(latency, plain), 2):>22}"
        if ("grpc.aio", grpc_method) in rows:
            grpc_latency = rows["grpc.aio", grpc_method]["latency"]
            line += f"{spread(divide(latency, grpc_latency), 2):>22}"
        print(line)


def start_pairs(kinds, stack, seconds):
    """Start and warm up the contenders that are installed, and return them by kind."""
    pairs = {}
    for kind in kinds:
        if kind in PEERS and importlib.util.find_spec(PEERS[kind]) is None:
            print(f"{kind} is not installed, and is left out: pip install --group bench")
            continue
        pairs[kind] = Pair(kind, stack)
        pairs[kind].measure("ask", CONCURRENCY, seconds / 2)
    return pairs


def methods_of(kind):
    """Return the methods that have a row in the full comparison."""
    if kind in PEERS:
        return ["ask"] if kind == "zeromq" else ["ask", "deadline"]
    if kind.endswith("+keys"):
        return ["ask", "ask_any"]
    return ["ask", "ask_any", *ECHOES, "deadline"]


def compare(kinds, rounds, seconds):
    rows = {}
    with ExitStack() as stack:
        pairs = start_pairs(kinds, stack, seconds)
        for kind in pairs:
            for method in methods_of(kind):
                rows[kind, method] = defaultdict(list)
        for number in range(rounds):
            for kind, method in reversed(rows) if number % 2 else rows:
                latency, _, cpu = pairs[kind].measure(method, 1, seconds)
                _, rate, cpu_many = pairs[kind].measure(method, CONCURRENCY, seconds)
                figures = {"latency": latency, "cpu": cpu, "rate": rate, "cpu_many": cpu_many}
                for name, value in figures.items():
                    rows[kind, method][name].append(value)
    print_results(rows)
    print_styles(rows)


# -- what applications mostly do --------------------------------------------------------

UNITS = {"latency": "us", "rate": "calls/s", "cpu": "us"}
"""The unit of each figure, in the order in which ``Pair.measure`` returns them."""


class Row(NamedTuple):
    """A contender, and the way in which it calls."""

    kind: str
    method: str


class Comparison(NamedTuple):
    """One figure of two rows, and the bound of the ratio."""

    label: str
    figure: str
    ours: Row
    other: Row
    bound: float
    callers: int = 1


BLOCKING = Row("threads", "deadline")
SYNC_GRPC = Row("grpc.sync", "deadline")
APPLICATIONS = [
    Comparison("latency of blocking ask / grpc.sync", "latency", BLOCKING, SYNC_GRPC, 0.85),
    Comparison("rate of 16 threads / grpc.sync", "rate", BLOCKING, SYNC_GRPC, 1.5, callers=16),
    Comparison(
        "latency of typed on asyncio / grpc.aio",
        "latency",
        Row("asyncio", "timeout"),
        Row("grpc.aio", "deadline"),
        0.7,
    ),
    Comparison(
        "cpu of blocking ask_owner / ask", "cpu", Row("threads", "ask_owner"), BLOCKING, 1.1
    ),
]
MODEL_BOUND = 1.5


def alternate(ours, other, rounds):
    """Return the figures of two functions, which take turns after a round of warm-up."""
    figures = {ours: [], other: []}
    for number in range(rounds + 1):
        for measure in reversed(figures) if number % 2 else figures:
            figures[measure].append(measure())
    return figures[ours][1:], figures[other][1:]


def print_comparison(label, figure, bound, ours, other):
    print_ratio(label, divide(ours, other), figure, bound)
    print(f"    {spread(ours)} against {spread(other)} {UNITS[figure]}", flush=True)


async def measure_models(rounds, seconds):
    """Return the CPU time (us) to write and read a model as a declared value, and by hand."""
    item = Item(id=1, title="x" * 60)
    key = SharedValue("declared", Item)
    adapter = pydantic.TypeAdapter(Item)

    def declared():
        values.set(key, item)
        return values.get(key)

    def by_hand():
        values.set("by hand", adapter.dump_json(item))
        return adapter.validate_json(values.get("by hand"))

    def cost(round_trip):
        if round_trip() != item:
            raise AssertionError("the value that is read differs from the one written")
        # A fixed count, since reading the CPU clock in the loop would be part of the result.
        count = max(round(2000 * seconds), 1)
        began = time.thread_time()
        for _ in range(count):
            round_trip()
        return 1e6 * (time.thread_time() - began) / count

    # Nobody needs these keys, so the warning that they end with the member is only noise.
    logging.disable(logging.WARNING)
    async with open_member("lone", "127.0.0.1:0") as cluster:
        values = cluster.expiring("values", ttl=60)
        return alternate(partial(cost, declared), partial(cost, by_hand), rounds)


def compare_applications(kinds, rounds, seconds):
    def measure(comparison, kind, method):
        figures = pairs[kind].measure(method, comparison.callers, seconds)
        return dict(zip(UNITS, figures, strict=True))[comparison.figure]

    needed = {kind for each in APPLICATIONS for kind, _ in (each.ours, each.other)}
    with ExitStack() as stack:
        pairs = start_pairs([kind for kind in kinds if kind in needed], stack, seconds)
        for each in APPLICATIONS:
            if each.ours.kind in pairs and each.other.kind in pairs:
                ours, other = (partial(measure, each, *call) for call in (each.ours, each.other))
                figures = alternate(ours, other, rounds)
                print_comparison(each.label, each.figure, each.bound, *figures)
    figures = trio.run(measure_models, rounds, seconds)
    print_comparison("cpu of a small model / pydantic by hand", "cpu", MODEL_BOUND, *figures)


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
    parser.add_argument("--applications", action="store_true", help="take only the five ratios")
    parser.add_argument("--rounds", type=int, help="rounds (default 5; 15 with --applications)")
    parser.add_argument("--seconds", type=float, default=0.35, help="duration of each measurement")
    parser.add_argument("--quick", action="store_true", help="run one short round")
    parser.add_argument("--side", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.side:
        run_side(*options.side)
        return
    print(f"Python {sys.version.split()[0]}, {os.cpu_count()} cores, load {load_average():.1f}")
    run = compare_applications if options.applications else compare
    rounds = 15 if options.applications else 5
    if options.quick:
        run(options.kinds, 1, 0.1)
    else:
        run(options.kinds, options.rounds or rounds, options.seconds)
    print(f"load {load_average():.1f}")


if __name__ == "__main__":
    main()
