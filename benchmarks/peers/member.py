"""One trio-gossip member in its own process, for ``bench_detection.py``.

It writes a JSON line to standard output for each event, timed by ``time.monotonic()``, which all
processes of a host share. It accepts ``{"do": "statistics"}`` and
``{"do": "broadcast", "payload": "TEXT"}`` on standard input. Broadcasts that arrive are kept with
their times until the next statistics, because printing each would add to its CPU time. When
standard input closes, it exits immediately without a leave message. ``memberlist/main.go``
implements the same protocol.

Each library runs with its defaults, so this member encrypts its traffic, and the Go one does not.
"""

from __future__ import annotations

import argparse
import json
import logging
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import trio
from common import harness  # noqa: F401  # makes the project importable
from detection.profiles import config_of

from trio_gossip import Cluster, JoinError, serve_cluster
from trio_gossip._model import events
from trio_gossip_transports import (
    EncryptedTransport,
    Keyring,
    SocketTransport,
    open_socket_transport,
)

KINDS = {
    events.MemberJoined: "member_joined",
    events.MemberUpdated: "member_updated",
    events.MemberSuspected: "member_suspected",
    events.MemberRecovered: "member_recovered",
    events.MemberFailed: "member_failed",
    events.MemberLeft: "member_left",
    events.Lagged: "lagged",
}


def write_line(**values: Any) -> None:
    """Write one JSON line, unbuffered."""
    os.write(1, (json.dumps({"time": time.monotonic(), **values}) + "\n").encode())


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", required=True)
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--join", default="")
    parser.add_argument("--meta", default="")
    parser.add_argument("--profile", default="lan")
    options = parser.parse_args()
    # Exit when standard input closes, and leave Ctrl-C to the parent process.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    logging.getLogger("trio_gossip").setLevel(logging.ERROR)
    config = config_of(options.profile, name=options.name, meta=options.meta.encode())
    deliveries: list[dict[str, Any]] = []
    async with (
        await open_socket_transport(options.host, options.port) as transport,
        trio.open_nursery() as nursery,
    ):
        encrypted = EncryptedTransport(transport, Keyring([bytes(32)]))
        cluster = await nursery.start(serve_cluster, config, encrypted)
        with cluster.events() as seen:
            write_line(event="started", member=options.name, address=str(transport.local_address))
            # A member that restarts on its old port is pinged immediately, so it may already know
            # other members here.
            for member in seen.members:
                if member.name != options.name:
                    write_line(event="member_joined", member=member.name, meta=member.meta.decode())
            nursery.start_soon(serve_commands, cluster, transport, deliveries, nursery.cancel_scope)
            if options.join:
                nursery.start_soon(join_seeds, cluster, options.join.split(","))
            async for event in seen:
                if isinstance(event, events.MessageReceived):
                    deliveries.append({"payload": event.payload.decode(), "time": time.monotonic()})
                else:
                    print_event(event)


async def join_seeds(cluster: Cluster, seeds: list[str]) -> None:
    """Join the cluster. The engine keeps retrying seeds that do not respond."""
    with suppress(JoinError):
        await cluster.join(seeds)


def print_event(event: Any) -> None:
    """Print an event, with the evidence for a suspicion or failure."""
    kind = KINDS.get(type(event))
    if kind is None:
        return
    if kind == "lagged":
        write_line(event=kind, missed=event.missed)
        return
    more: dict[str, Any] = {}
    if kind in ("member_suspected", "member_failed"):
        more = {"class": str(getattr(event, "evidence", None)), "accusers": event.accusers}
    write_line(event=kind, member=event.member.name, meta=event.member.meta.decode(), **more)


async def serve_commands(
    cluster: Cluster,
    transport: SocketTransport,
    deliveries: list[dict[str, Any]],
    cancel_scope: trio.CancelScope,
) -> None:
    """Execute commands from standard input until it closes."""
    rest = b""
    async with trio.lowlevel.FdStream(os.dup(0)) as commands:
        async for data in commands:
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                command = json.loads(line)
                if command["do"] == "broadcast":
                    cluster.broadcast(command["payload"].encode())
                    continue
                assert command == {"do": "statistics"}, line
                counted = transport.statistics()
                write_line(
                    done="statistics",
                    packets=counted.packets_sent,
                    bytes=counted.bytes_sent,
                    streams=counted.streams_opened,
                    members=len(cluster.members()),
                    deliveries=deliveries,
                )
                deliveries.clear()
    cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main)
