"""A real process keeps each write that its handlers have answered, however it ends."""

import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.runtime.replicas.deployment import Process
from trio_gossip import PeerUnreachableError, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

CALLS = 30

SERVER = """
import asyncio, signal, sys, threading, time
from contextlib import suppress
from trio_gossip import open_member, start_member

end, seed, store, calls = sys.argv[1:]
words, lock = set(), threading.Lock()
arrived = threading.Barrier(int(calls) + 1)
settings = dict(join=[seed], store=store or None, drain_timeout=2)

def snapshot():
    with lock:
        return b" ".join([b"snapshot", *sorted(words)])

def merge(data):
    with lock:
        words.update(data.split()[1:])

def write(question):
    arrived.wait()
    time.sleep(float(question.payload))
    with lock:
        words.add(question.payload)

def serve(member):
    member.replicate("words", snapshot=snapshot, merge=merge)
    member.answers("write")(write)
    print(flush=True)
    arrived.wait()

async def serve_on_asyncio():
    arrived = asyncio.Barrier(int(calls) + 1)

    async def write(question):  # a plain handler would block the loop
        await arrived.wait()
        await asyncio.sleep(float(question.payload))
        words.add(question.payload)

    async with open_member("server", bind="127.0.0.1:0", **settings) as member:
        await member.replicate("words", snapshot=snapshot, merge=merge)
        member.answers("write")(write)
        print(flush=True)
        await arrived.wait()

if end == "asyncio":
    asyncio.run(serve_on_asyncio())
elif end == "exit":
    serve(start_member("server", "127.0.0.1:0", **settings))
else:
    with suppress(ZeroDivisionError), start_member("server", "127.0.0.1:0", **settings) as member:
        serve(member)
        if end == "error":
            raise ZeroDivisionError
        if end == "leave":
            member.leave()
        if end == "sigterm":
            signal.raise_signal(signal.SIGTERM)
            time.sleep(60)
"""


def replicate(process):
    process.cluster.replicate("words", snapshot=process.snapshot, merge=process.merge)


def cases():
    """Yield each end with a store and with an heir. Only two of them run in CI."""
    for end in ("block", "error", "leave", "sigterm", "exit", "asyncio"):
        for keeper in ("store", "heir"):
            is_in_ci = (end, keeper) in (("leave", "store"), ("exit", "heir"))
            marks = [] if is_in_ci else [pytest.mark.slow]
            if end == "sigterm":
                marks.append(pytest.mark.skipif(sys.platform == "win32", reason="needs SIGTERM"))
            yield pytest.param(end, keeper, marks=marks)


@pytest.mark.parametrize(("end", "keeper"), list(cases()))
def test_each_answered_write_is_kept(tmp_path, end, keeper):
    rng = random.Random(end + keeper)
    words = [b"0", b"1000", *(b"%f" % rng.uniform(1.5, 2.5) for _ in range(CALLS - 2))]
    store = tmp_path / "gossip.db" if keeper == "store" else ""
    client = Process("client")
    answered = set()

    def call(word):
        with suppress(PeerUnreachableError):
            client.cluster.ask("server", "write", word, timeout=60)
            answered.add(word)

    with start_member("client", "127.0.0.1:0") as client.cluster:
        if keeper == "heir":
            replicate(client)
        arguments = end, str(client.cluster.local.address), str(store), str(CALLS)
        with subprocess.Popen(
            [sys.executable, "-c", SERVER, *arguments], stdout=subprocess.PIPE
        ) as server:
            try:
                assert server.stdout.readline()
                with ThreadPoolExecutor(CALLS) as pool:
                    list(pool.map(call, words))
                server.wait(60)
            finally:
                server.kill()

    if keeper == "store":
        with start_member("server", "127.0.0.1:0", store=store) as client.cluster:
            replicate(client)
    assert b"0" in answered
    assert answered <= client.words
