"""Worker process that hosts members and executes JSON-line commands from standard input.

``processes.Children.worker`` starts it. When a command ``{"do": NAME, ...}`` completes, the worker
writes the line ``{"done": NAME, "at": START_TIME, ...}``. Times come from ``time.monotonic()``,
which all processes of a host share.

With the argument ``native`` or ``memberlist``, the members encrypt their traffic in that format. A
fixed key suffices because all traffic stays on the loopback interface.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

import trio

from common import harness  # noqa: F401  # makes the project importable
from trio_gossip import Cluster, Config, JoinError, MessageReceived, serve_cluster
from trio_gossip.transport import Transport
from trio_gossip_transports import EncryptedTransport, Keyring, open_socket_transport

CHECKPOINT_EVERY = 32
"""Number of datagrams between two checkpoints, which are the sender's only pacing."""


class Worker:
    """The members hosted by this process, by name."""

    def __init__(self, nursery: trio.Nursery, sealing: str = "plain") -> None:
        self._sealing = sealing
        self._nursery = nursery
        self._clusters: dict[str, Cluster] = {}
        self._received = 0
        self._first = 0.0
        self._last = 0.0
        self._arrivals: dict[str, list[float]] = {}

    async def open(self, names: list[str], **changes: Any) -> dict[str, Any]:
        """Start a member for each name, without joining. ``changes`` overrides the config."""
        for name in names:
            self._clusters[name] = await self._nursery.start(self._run_member, name, changes)
        return {"addresses": {name: str(self._clusters[name].local.address) for name in names}}

    async def _run_member(
        self, name: str, changes: dict[str, Any], *, task_status: trio.TaskStatus[Cluster]
    ) -> None:
        async with await self._open_transport() as transport:
            config = Config.lan(name=name, **changes)
            await serve_cluster(config, transport, task_status=task_status)

    async def _open_transport(self) -> Transport:
        transport = await open_socket_transport("127.0.0.1", 0)
        if self._sealing == "plain":
            return transport
        return EncryptedTransport(transport, Keyring([bytes(32)]), b"bench", self._sealing)

    async def join(self, seed: str, expect: int) -> dict[str, Any]:
        """Join all local members concurrently, and wait until each sees ``expect`` members."""
        times: dict[str, float] = {}
        failed: list[str] = []

        async def join(cluster: Cluster) -> None:
            try:
                await cluster.join([seed])
            except JoinError as error:  # the member remembers the seed and retries
                failed.append(str(error))

        async with trio.open_nursery() as nursery:
            for name, cluster in self._clusters.items():
                nursery.start_soon(self._watch, name, cluster, expect, times)
                if str(cluster.local.address) != seed:
                    nursery.start_soon(join, cluster)
        return {"times": times, "failed": failed}

    @staticmethod
    async def _watch(name: str, cluster: Cluster, expect: int, times: dict[str, float]) -> None:
        with cluster.events() as events:
            while len(cluster.members()) < expect:
                await anext(events)
        times[name] = time.monotonic()

    async def statistics(self) -> dict[str, Any]:
        """Return the number of datagrams that each member has sent."""
        counted = {}
        for name, cluster in self._clusters.items():
            seen: Any = cluster.statistics().transport
            counted[name] = {"packets": seen.packets_sent}
        return {"nodes": counted}

    # -- broadcasts ---------------------------------------------------------------------

    async def listen(self) -> dict[str, Any]:
        """Start recording the time at which each broadcast reaches each local member."""
        for cluster in self._clusters.values():
            await self._nursery.start(self._listen, cluster)
        return {}

    async def _listen(self, cluster: Cluster, *, task_status: trio.TaskStatus[None]) -> None:
        with cluster.events() as events:
            task_status.started()
            async for event in events:
                if type(event) is MessageReceived:
                    label = event.payload.rstrip(b".").decode()
                    self._arrivals.setdefault(label, []).append(time.monotonic())

    async def broadcast(self, name: str, label: str, size: int) -> dict[str, Any]:
        """Broadcast ``size`` bytes that start with ``label``, and return the start time."""
        began = time.monotonic()
        self._clusters[name].broadcast(label.encode().ljust(size, b"."))
        return {"began": began}

    async def arrived(self, label: str) -> dict[str, Any]:
        """Return the times at which a broadcast reached the local members."""
        return {"times": self._arrivals.pop(label, [])}

    # -- messages -----------------------------------------------------------------------

    async def count(self) -> dict[str, Any]:
        """Start counting the messages that the only local member receives."""
        (cluster,) = self._clusters.values()
        await self._nursery.start(self._count, cluster)
        return {}

    async def _count(self, cluster: Cluster, *, task_status: trio.TaskStatus[None]) -> None:
        with cluster.events(limit=1 << 20) as events:
            task_status.started()
            async for event in events:
                if type(event) is MessageReceived:
                    self._last = time.monotonic()
                    if not self._received:
                        self._first = self._last
                    self._received += 1

    async def counted(self) -> dict[str, Any]:
        """Return and reset the message count, with the first and last arrival times."""
        answer = {"received": self._received, "first": self._first, "last": self._last}
        self._received = 0
        return answer

    async def flood(self, to: str, seconds: float, size: int) -> dict[str, Any]:
        """Send as many datagrams as possible."""
        (cluster,) = self._clusters.values()
        payload = os.urandom(size)
        started = time.monotonic()
        cpu = time.process_time()
        sent = 0
        while (passed := time.monotonic() - started) < seconds:
            for _ in range(CHECKPOINT_EVERY):
                cluster.send(to, payload)
            sent += CHECKPOINT_EVERY
            await trio.lowlevel.checkpoint()
        return {"sent": sent, "seconds": passed, "cpu": time.process_time() - cpu}


async def serve(make_worker: Callable[[trio.Nursery], object]) -> None:
    """Call the worker's method for each command, until standard input closes."""
    async with trio.open_nursery() as nursery:
        worker = make_worker(nursery)
        rest = b""
        async with trio.lowlevel.FdStream(os.dup(0)) as commands:
            async for data in commands:
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    values = json.loads(line)
                    name = values.pop("do")
                    do: Callable[..., Awaitable[dict[str, Any]]] = getattr(worker, name)
                    answer = {"done": name, "at": time.monotonic(), **await do(**values)}
                    print(json.dumps(answer), flush=True)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(serve, lambda nursery: Worker(nursery, *sys.argv[1:]))
