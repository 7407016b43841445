"""A server or a caller of one contender, which ``pair.py`` controls with JSON lines.

A server reports its address. A caller reads one measurement from each line, and reports the result.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pydantic
import trio

from trio_gossip import Call, open_member, start_member
from trio_gossip_transports import Keyring

THREADS = 64
TIMEOUT_SECONDS = 30
GRPC_OPTIONS = [("grpc.enable_http_proxy", 0)]


class Move(pydantic.BaseModel):
    room: str
    player: int
    word: str
    squares: list[int]


FIELDS = {"room": "lobby", "player": 17, "word": "gossip", "squares": [3, 4, 5, 6, 7, 8]}
MODEL = Move(**FIELDS)
TYPED = Call("typed", Move, Move)
ECHOES = {"ask_json": FIELDS, "typed": MODEL, "timeout": MODEL}
"""The request of each method that does not echo bytes."""


def report(value):
    print(json.dumps(value), flush=True)


class Measurement:
    """Calls of one method, which end after ``seconds``, or when each caller has made ``turns``."""

    def __init__(self, methods, *, method, callers, size, seconds=math.inf, turns=sys.maxsize):
        self.callers = callers
        self._request = ECHOES.get(method, b"x" * size)
        self._call = partial(methods[method], self._request)
        self._turns = turns
        self._times = []
        self._began = time.perf_counter()
        self._end = self._began + seconds

    async def repeat(self):
        for _ in range(self._turns):
            began = time.perf_counter()
            if self._record(began, await self._call()) >= self._end:
                return

    def repeat_blocking(self):
        for _ in range(self._turns):
            began = time.perf_counter()
            if self._record(began, self._call()) >= self._end:
                return

    def _record(self, began, response):
        """Check a response, and return the time."""
        now = time.perf_counter()
        if response != self._request:
            raise AssertionError("the response differs from the request")
        self._times.append(now - began)
        return now

    def summary(self):
        return [len(self._times), time.perf_counter() - self._began, statistics.median(self._times)]


def measurements(methods):
    report("ready")
    for line in sys.stdin:
        yield Measurement(methods, **json.loads(line))


async def drive_asyncio(methods):
    pending = measurements(methods)
    while measurement := await asyncio.to_thread(next, pending, None):
        await asyncio.gather(*(measurement.repeat() for _ in range(measurement.callers)))
        report(measurement.summary())


async def drive_trio(methods):
    pending = measurements(methods)
    while measurement := await trio.to_thread.run_sync(next, pending, None):
        async with trio.open_nursery() as nursery:
            for _ in range(measurement.callers):
                nursery.start_soon(measurement.repeat)
        report(measurement.summary())


def drive_threads(methods):
    with ThreadPoolExecutor(THREADS) as pool:
        for measurement in measurements(methods):
            futures = [pool.submit(measurement.repeat_blocking) for _ in range(measurement.callers)]
            for future in futures:
                future.result()
            report(measurement.summary())


# -- trio-gossip ------------------------------------------------------------------------


def member_arguments(kind, address, settings):
    is_plain = kind.endswith("+plain")
    return {
        "name": "caller" if address else "server",
        "bind": "127.0.0.1:0",
        "join": [address] if address else [],
        "tags": {} if address else {"role": "echo"},
        "keyring": None if is_plain else Keyring([bytes(range(32))]),
        "plain": is_plain,
        **settings,
    }


def methods_of(cluster):
    """Return a function of the request for each method."""
    return {
        "ask": partial(cluster.ask, "server", "echo"),
        "ask_any": partial(cluster.ask_any, "role=echo", "echo"),
        "ask_json": partial(cluster.ask_json, "server", "json"),
        "typed": partial(cluster.ask, "server", TYPED),
        "timeout": partial(cluster.ask, "server", TYPED, timeout=TIMEOUT_SECONDS),
        "deadline": partial(cluster.ask, "server", "echo", timeout=TIMEOUT_SECONDS),
        "ask_owner": partial(
            cluster.ask_owner, "key", "echo", tag="role=echo", timeout=TIMEOUT_SECONDS
        ),
    }


async def ours_async(arguments, in_thread, drive):
    async def echo(question):
        return question.payload

    async def echo_value(value):
        return value

    async with open_member(**arguments) as cluster:
        if arguments["join"]:
            await cluster.wait_member("server")
            await drive(methods_of(cluster))
        else:
            cluster.answers("echo")(echo)
            cluster.answers_json("json")(echo_value)
            cluster.answers(TYPED)(echo_value)
            report(str(cluster.local.address))
            await in_thread(sys.stdin.read)


def ours_threads(arguments):
    with start_member(**arguments) as cluster:
        if arguments["join"]:
            cluster.wait_member("server")
            drive_threads(methods_of(cluster))
        else:
            cluster.answers("echo")(lambda question: question.payload)
            cluster.answers_json("json")(lambda value: value)
            cluster.answers(TYPED)(lambda value: value)
            report(str(cluster.local.address))
            sys.stdin.read()


# -- the other contenders ---------------------------------------------------------------


def grpc_listen(server, has_tls):
    """Add a port to a server, and return its address and the authority of its certificate."""
    import grpc

    if not has_tls:
        return f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", None

    import trustme

    authority = trustme.CA()
    issued = authority.issue_cert("127.0.0.1")
    pair = issued.private_key_pem.bytes(), issued.cert_chain_pems[0].bytes()
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([pair]))
    return f"127.0.0.1:{port}", authority.cert_pem.bytes().decode()


def grpc_connect(api, target, authority):
    """Return a channel of ``api``, which is ``grpc`` or ``grpc.aio``."""
    import grpc

    if authority is None:
        return api.insecure_channel(target, GRPC_OPTIONS)
    credentials = grpc.ssl_channel_credentials(authority.encode())
    return api.secure_channel(target, credentials, GRPC_OPTIONS)


def grpc_methods(channel):
    ask = channel.unary_unary("/bench/echo")
    return {"ask": ask, "deadline": partial(ask, timeout=TIMEOUT_SECONDS)}


async def with_grpc(address, has_tls):
    import grpc

    async def echo(request, _):
        return request

    if address:
        async with grpc_connect(grpc.aio, *address) as channel:
            await drive_asyncio(grpc_methods(channel))
        return
    server = grpc.aio.server()
    methods = {"echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("bench", methods)])
    address = grpc_listen(server, has_tls)
    await server.start()
    report(address)
    await asyncio.to_thread(sys.stdin.read)
    await server.stop(None)


def with_sync_grpc(address, has_tls):
    import grpc

    if address:
        with grpc_connect(grpc, *address) as channel:
            drive_threads(grpc_methods(channel))
        return
    methods = {"echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
    service = grpc.method_handlers_generic_handler("bench", methods)
    server = grpc.server(ThreadPoolExecutor(THREADS), handlers=[service])
    address = grpc_listen(server, has_tls)
    server.start()
    report(address)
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

    async def call(request):
        number = b"%d" % next(numbers)
        future = asyncio.get_running_loop().create_future()
        waiting[number] = future
        await socket.send_multipart([number, request])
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


def main(kind, address, settings, switch_interval):
    """Run the caller against ``address``, or run the server if there is no address."""
    if switch_interval is not None:
        sys.setswitchinterval(switch_interval)
    library, _, variant = kind.partition("+")
    arguments = member_arguments(kind, address, settings)
    match library:
        case "trio":
            trio.run(ours_async, arguments, trio.to_thread.run_sync, drive_trio)
        case "asyncio":
            asyncio.run(ours_async(arguments, asyncio.to_thread, drive_asyncio))
        case "threads":
            ours_threads(arguments)
        case "grpc.aio":
            asyncio.run(with_grpc(address, has_tls=variant == "tls"))
        case "grpc.sync":
            with_sync_grpc(address, has_tls=variant == "tls")
        case "zeromq":
            asyncio.run(with_zeromq(address))


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
