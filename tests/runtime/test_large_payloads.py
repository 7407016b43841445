"""Large payloads on real sockets: what stays in memory, and what the previous release accepts."""

import gc
import os
import subprocess
import sys
import tracemalloc
from contextlib import AsyncExitStack

import pytest
import trustme

from tests.compatibility.versions import importing_from, unpack
from trio_gossip import Keyring, open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = {"bind": "127.0.0.1:0", "leave_linger": 0}
SIZE, SUBSCRIBERS = 1_000_000, 5


def with_tls(folder):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.pem")

    def options(name):
        path = folder / f"{name}.pem"
        authority.issue_cert(name).private_key_and_cert_chain_pem.write_to_path(path)
        return {"tls_cert": path, "tls_key": path, "tls_ca": folder / "ca.pem"}

    return options


SECURITY = {
    "plain": lambda _: lambda _: {"plain": True},
    "keys": lambda _: lambda _: {"keyring": Keyring([bytes(range(32))])},
    "tls": with_tls,
}


@pytest.mark.parametrize("security", SECURITY)
async def test_idle_connections_keep_no_part_of_a_large_message(security, tmp_path):
    options = SECURITY[security](tmp_path)
    async with AsyncExitStack() as stack:
        a = await stack.enter_async_context(open_member("a", **HERE, **options("a")))
        readers = []
        for name in map("b{}".format, range(SUBSCRIBERS)):
            joining = open_member(name, join=[a.local.address], **HERE, **options(name))
            readers.append((await stack.enter_async_context(joining)).subscribe("news"))

        async def deliver(size):
            a.publish("news", bytes(size))
            assert [len((await anext(each)).payload) for each in readers] == [size] * SUBSCRIBERS
            await a.flush_topics()

        await deliver(1)
        tracemalloc.start()
        try:
            await deliver(SIZE)
            gc.collect()
            blocks = [trace.size for trace in tracemalloc.take_snapshot().traces]
        finally:
            tracemalloc.stop()
    # The small objects of the members' tasks come and go, and take some 400 kB with TLS.
    held = sum(size for size in blocks if size >= 4096)
    assert SIZE <= held < 1.4 * SIZE  # the publisher's log has one copy


ECHO = """
import sys
from trio_gossip import start_member

cluster = start_member("old", "127.0.0.1:0")
cluster.answers("echo")(lambda question: question.payload)
print(cluster.local.address, flush=True)
sys.stdin.read()
"""


def test_the_previous_release_accepts_the_chunks_of_a_long_call(tmp_path):
    unpack(tmp_path)
    payload = os.urandom(SIZE)
    with (
        subprocess.Popen(
            [sys.executable, "-c", ECHO],
            cwd=tmp_path,
            env=os.environ | importing_from(tmp_path),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as old,
        start_member("new", join=[old.stdout.readline().strip()], **HERE) as new,
    ):
        assert new.within(60).ask("old", "echo", payload) == payload
