"""A member that reports its events as JSON lines, and runs commands from standard input.

``mixed.py`` runs this program with today's code and with the previous release, so it may use only
the API that both have.
"""

import json
import os
import sys
from contextlib import suppress

import trio

import trio_gossip
import trio_gossip_transports
from trio_gossip import (
    Config,
    JoinError,
    MessageReceived,
    PeerUnreachableError,
    open_cluster,
)
from trio_gossip_transports import open_socket_transport


def report(cluster, event, about, member=None):
    """Print an event and the current members, whose metadata identifies their processes.

    The line also has the ``life`` of ``member``, or 0 if the event is about no member.
    """
    counted = sorted(each.meta.decode() for each in cluster.members())
    line = {"event": event, "about": about, "life": getattr(member, "life", 0), "counted": counted}
    print(json.dumps(line), flush=True)


async def report_events(cluster, *, task_status):
    with cluster.events() as events:
        task_status.started()
        async for event in events:
            if isinstance(event, MessageReceived):
                about = event.payload.decode()
            elif hasattr(event, "member"):
                about = event.member.meta.decode()
            else:
                about = repr(event)
            report(cluster, type(event).__name__, about, getattr(event, "member", None))


async def report_shared_values(cluster):
    with cluster.shared.changes() as changes:
        async for change in changes:
            if change.value is not None:
                report(cluster, "StateChange", f"{change.key} {change.value.decode()}")


async def do(cluster, command, *arguments):
    """Run one command. Commands run concurrently, so a slow command delays no other."""
    match command:
        case "join":
            try:
                await cluster.join(arguments)
            except JoinError as error:  # seeds are retried indefinitely
                report(cluster, "JoinError", str(error))
        case "broadcast":
            cluster.broadcast(arguments[0].encode())
        case "write":
            cluster.shared.set(arguments[0], arguments[1].encode())
        case "delete":
            cluster.shared.delete(arguments[0])
        case "write-own":
            cluster.state.set(arguments[0], arguments[1].encode())
        case "delete-own":
            cluster.state.delete(arguments[0])
        case "hold":
            await hold(cluster, arguments[0])
        case "ping":
            await ping(cluster, arguments[0])


async def hold(cluster, expected):
    """Report once the owner, key and value of every per-member and shared item are as expected."""
    with cluster.state.changes() as own, cluster.shared.changes() as shared:
        async with trio.open_nursery() as nursery:

            async def watch(changes):
                async for _ in changes:
                    items = [*cluster.state.items(), *cluster.shared.items()]
                    held = sorted(
                        f"{each.owner}/{each.key}={each.value.decode()}" for each in items
                    )
                    if ",".join(held) == expected:
                        nursery.cancel_scope.cancel()

            nursery.start_soon(watch, own)
            nursery.start_soon(watch, shared)
    report(cluster, "Holds", expected)


async def ping(cluster, name):
    """Ping a member until it responds, since a busy machine may exceed one ping's timeout."""
    while True:
        with suppress(PeerUnreachableError):
            await cluster.ping(name)
            return report(cluster, "Answered", name)


def corrupt_gossip(transport):
    """Make the key ``unheard`` invalid UTF-8 in each datagram, so that only streams carry it."""
    send = type(transport).send_packet

    def send_corrupted(self, data, *arguments, **keywords):
        send(self, bytes(data).replace(b"unheard", b"\xffnheard"), *arguments, **keywords)

    type(transport).send_packet = send_corrupted


async def main(name, life, port):
    settings = json.loads(os.environ.get("MEMBER_SETTINGS", "{}"))
    async with (
        await open_socket_transport("127.0.0.1", int(port)) as transport,
        open_cluster(Config.lan(name=name, meta=life.encode(), **settings), transport) as cluster,
        trio.open_nursery() as nursery,
    ):
        corrupt_gossip(transport)
        await nursery.start(report_events, cluster)
        nursery.start_soon(report_shared_values, cluster)
        for package in (trio_gossip, trio_gossip_transports):
            report(cluster, "Runs", str(package.__file__), cluster.local)
        async for line in trio.wrap_file(sys.stdin):
            if line == "leave\n":
                break
            nursery.start_soon(do, cluster, *line.split())
        # Also reached when the parent process is gone. Exiting the block leaves the cluster.
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
