"""A process that uses one adapter, or its counterpart for Redis, and takes commands on stdin.

It also runs on the previous release. :class:`Worker` controls it from a test.
"""

import ast
import asyncio
import os
import subprocess
import sys
import threading
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATIENCE = 60


def lose_hints(patch):
    """Make members behave as in a large cluster in which no hint arrives and no round ends."""
    from trio_gossip.services._hints import service

    patch(service, "round_seconds", lambda _: 10.0 * PATIENCE)
    patch(service.Hints, "news_untrusted", lambda *_: None)


class Worker:
    """A worker process, whose side's methods are called through :meth:`run`."""

    def __init__(self, side, *, code=ROOT, **options):
        # Imported here, because the child runs this file too, and a release has no `tests`.
        from tests.compatibility.versions import importing_from
        from tests.process.forked import Forked

        if code == ROOT:
            imports = f"import runpy, trio_gossip._api.blocking.start, trio_gossip.contrib.{side}"
            run = f"runpy.run_path({__file__!r}, run_name='__main__')"
            self._process = Forked(imports, run, side, repr(options))
        else:
            self._process = subprocess.Popen(
                [sys.executable, __file__, side, repr(options)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=os.environ | importing_from(code),
            )

    def begin(self, calls):
        print(repr(calls), file=self._process.stdin, flush=True)

    def results(self):
        line = self._process.stdout.readline()
        assert line, "the worker has failed"
        return ast.literal_eval(line)

    def run(self, *call):
        self.begin([call])
        return self.results()[0]

    def leave(self):
        self._process.stdin.close()
        assert self._process.wait(PATIENCE) == 0

    def close(self):
        with self._process:
            self._process.kill()


class Side:
    """The consumers of one process, and what each has received."""

    def __init__(self):
        self.received = defaultdict(list)
        self._changed = asyncio.Event()

    def record(self, consumer, value):
        self.received[consumer].append(value)
        self._changed.set()

    async def wait(self, consumer, value):
        while value not in self.received[consumer]:
            self._changed.clear()
            await self._changed.wait()

    async def report(self):
        return dict(self.received)

    async def counters(self):
        return dict(getattr(self.adapter, "counters", {}))

    async def delivered(self):
        return (await self._cluster()).statistics().engine.counters.get("topic_delivered", 0)

    async def meet(self, count):
        """Wait until the cluster has this many members."""
        cluster = await self._cluster()
        with cluster.events() as events:
            while len(cluster.members()) != count:
                await asyncio.to_thread(next, events)

    async def _cluster(self):
        return await _result(self.adapter.start())


class Channels(Side):
    def __init__(self, redis=None, **options):
        super().__init__()
        if redis:
            from channels_redis.core import RedisChannelLayer

            hosts = [{"address": redis, "socket_timeout": PATIENCE}]
            self.adapter = RedisChannelLayer(hosts=hosts, capacity=10_000, expiry=10 * PATIENCE)
        else:
            from trio_gossip.contrib.channels import GossipChannelLayer

            self.adapter = GossipChannelLayer(**options)
        self._readers = []

    async def connect(self):
        channel = await self.adapter.new_channel()
        self._readers.append(asyncio.create_task(self._read(channel)))
        return channel

    async def _read(self, channel):
        while True:
            self.record(channel, _summary((await self.adapter.receive(channel))["value"]))

    async def add(self, group, channel):
        await self.adapter.group_add(group, channel)

    async def discard(self, group, channel):
        await self.adapter.group_discard(group, channel)

    async def send(self, channel, value, padding=0):
        await self.adapter.send(channel, {"value": _padded(value, padding)})

    async def group_send(self, group, value, padding=0):
        await self.adapter.group_send(group, {"value": _padded(value, padding)})


class SocketIO(Side):
    """A server whose clients are stand-ins that decode the packets and acknowledge events."""

    def __init__(self, redis=None, threads=False, **options):
        import socketio

        from trio_gossip.contrib.socketio import AsyncGossipManager, GossipManager

        super().__init__()
        self._loop, self._sids, self._unfinished = asyncio.get_running_loop(), {}, {}
        if threads:
            self.adapter = socketio.RedisManager(redis) if redis else GossipManager(**options)
            self.server = socketio.Server(async_mode="threading", client_manager=self.adapter)
            self.server.eio.send_packet = lambda eio, packet: self._sent(eio, packet.data)
            self.server.eio.start_background_task = _start_daemon
        else:
            self.adapter = (
                socketio.AsyncRedisManager(redis) if redis else AsyncGossipManager(**options)
            )
            self.server = socketio.AsyncServer(async_mode="asgi", client_manager=self.adapter)

            async def send_packet(eio, packet):
                self._sent(eio, packet.data)

            self.server.eio.send_packet = send_packet
        self.adapter.initialize()

    def _sent(self, eio, data):
        self._loop.call_soon_threadsafe(self._decode, eio, threading.get_ident(), data)

    def _decode(self, eio, thread, data):
        """Decode a packet. With any manager, threads may interleave the packets of two events."""
        if isinstance(data, bytes):
            packet = self._unfinished[eio, thread]
            if not packet.add_attachment(data):
                return
        else:
            packet = self._unfinished[eio, thread] = self.server.packet_class(encoded_packet=data)
            if packet.attachment_count:
                return
        sid, value = self._sids[eio], packet.data[1]
        self.record(sid, _summary(value))
        if packet.id is not None:
            acknowledged = self.adapter.trigger_callback(sid, packet.id, [value])
            self._acknowledging = asyncio.ensure_future(_result(acknowledged))

    async def connect(self):
        eio = f"client{len(self._sids)}"
        self._sids[eio] = await _result(self.adapter.connect(eio, "/"))
        return self._sids[eio]

    async def add(self, room, sid):
        await _result(self.server.enter_room(sid, room))

    async def discard(self, room, sid):
        await _result(self.server.leave_room(sid, room))

    async def close_room(self, room):
        await _result(self.server.close_room(room))

    async def send(self, to, value, padding=0, skip=None):
        await _result(self.server.emit("e", _padded(value, padding), to=to, skip_sid=skip))

    group_send = send

    async def call(self, sid, value):
        answer = self._loop.create_future()

        def acknowledged(*arguments):
            self._loop.call_soon_threadsafe(answer.set_result, arguments)

        await _result(self.server.emit("e", value, to=sid, callback=acknowledged))
        return await answer


def _padded(value, padding):
    return [value, bytes(padding), "я" * (padding // 8)] if padding else value


def _summary(value):
    return (value[0], len(value[1]), len(value[2])) if isinstance(value, list) else value


def _start_daemon(function):
    threading.Thread(target=function, daemon=True).start()


async def _result(value):
    return await value if asyncio.iscoroutine(value) else value


async def main(side, options):
    if options.pop("is_large", False):
        lose_hints(setattr)
    side = {"channels": Channels, "socketio": SocketIO}[side](**options)
    lines = asyncio.StreamReader(limit=2**24)
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    while line := await lines.readline():
        calls = ast.literal_eval(line.decode())
        async with asyncio.timeout(PATIENCE):
            results = [await getattr(side, name)(*arguments) for name, *arguments in calls]
        print(repr(results), flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], ast.literal_eval(sys.argv[2])))
