"""Nothing that arrives from the network makes a member import a module.

An import fails when no file descriptor is free, or once a deploy has removed the old release.
"""

import json
import socket
import subprocess
import sys
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from tests.cli.certificate_files import write_member
from tests.compatibility.mixed import lasting_port
from tests.tiers import slow
from trio_gossip import GossipError, open_member
from trio_gossip._model.tags import pack_tags
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

PROGRAM = Path(__file__).with_name("idle_member.py")
ROUTES = [
    "/",
    "/livez",
    "/readyz",
    "/status",
    "/data",
    "/members",
    "/calls",
    "/jobs",
    "/state",
    "/shared",
    "/explain",
    "/events",
    "/metrics",
    "/none",
]


def options_of(name, folder, features):
    options = {"leave_linger": 0.0}
    if wires := {"memberlist", "serf"} & features:
        options["wire"] = wires.pop()
    if "keys" in features:
        options["keyring"] = str(folder / f"{name}.keys")
        Keyring([Key(bytes(32))]).save(options["keyring"])
    if "store" in features:
        options["store"] = str(folder / "gossip.db")
    if "tls" in features:
        files = write_member(folder, name)
        options |= {"tls_cert": files.certificate, "tls_key": files.key, "tls_ca": files.ca}
        options["tls_packets"] = "packets" in features
    return options


async def use_everything(address, options):
    meta = pack_tags({"role": "peer"}, serf=True)
    async with open_member("b", "127.0.0.1:0", join=[address], meta=meta, **options) as b:
        b.broadcast(b"broadcast")
        if b.config.wire != "serf":
            b.send("a", b"datagram")
            await b.send_reliable("a", b"message" * 1000)
        if b.config.wire != "memberlist":
            with trio.move_on_after(1), suppress(GossipError):  # Serf does not report errors
                await b.ask("a", "fail")
            assert b"peer" in await b.ask("a", "tags")
            if "keyring" in options:
                await b.keys.install(bytes(range(32)))
        if b.config.wire == "native":
            b.shared.set("key", b"value" * 1000)
            b.state.set("key", b"value")
            await b.forget("nobody")
            with b.subscribe("topic"), b.presence.enter("room", "ann"):
                b.publish("topic", b"message")
                await b.run_while_owner("job", trio.sleep, 0)


def send_junk(address):
    host, _, port = address.rpartition(":")
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.sendto(b"junk" * 20, (host, int(port)))
    with socket.create_connection((host, int(port))) as tcp, suppress(OSError):
        tcp.sendall(b"junk" * 100)
        tcp.recv(1)


@pytest.mark.long
@pytest.mark.parametrize(
    "features",
    [
        *map(slow, ("trio", "asyncio", "asyncio keys", "trio tls")),
        *("threads", "trio http"),
        *("asyncio tls packets", "trio memberlist keys", "asyncio serf keys", "threads serf"),
        "asyncio store",
    ],
)
def test_a_peer_causes_no_import(features, tmp_path):
    how, *features = features.split()
    options = options_of("a", tmp_path, set(features))
    if "http" in features:
        options["http"] = f"127.0.0.1:{lasting_port()}"
    command = [sys.executable, "-P", str(PROGRAM), how, json.dumps(options)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **pipes) as member:
        try:
            address = member.stdout.readline().strip()
            send_junk(address)
            trio.run(use_everything, address, options_of("b", tmp_path, set(features)))
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            for route in ROUTES if "http" in features else ():
                try:
                    opener.open(f"http://{options['http']}{route}").close()
                except urllib.error.HTTPError as error:
                    error.close()
            assert member.poll() is None
        finally:
            member.kill()
        assert member.stdout.read().splitlines() == []
