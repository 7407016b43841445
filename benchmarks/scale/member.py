"""The application that each member of ``bench_scale.py`` runs."""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from itertools import count

import trio

import trio_gossip
from scale.transport import CountedTransport
from trio_gossip import Config, Gap, GossipError, serve_cluster
from trio_gossip_transports import EncryptedTransport, Keyring, open_socket_transport


class Worker:
    """The application at one member. It restarts with the same name and the same users."""

    def __init__(self, run, index):
        self.run = run
        self.index = index
        self.name = f"m{index}"
        self.users = {kind: list(each[index]) for kind, each in run.script.users.items()}
        self.lives = 0
        self.is_up = False

    def log(self, kind, *details):
        self.run.events.append((self.run.now(), kind, (self.name, self.lives), *details))

    async def live(self, seeds, task_status):
        run = self.run
        self.ended = trio.Event()
        self.lives = self.lives + 1
        fixed = {
            "seed": hash((run.options.seed, self.index, self.lives)),
            "incarnation": 1000 * self.lives,
        }
        profile = getattr(Config, run.options.profile)
        config = profile(name=self.name, tags={"role": "web"}, **(fixed if run.network else {}))
        address = run.address(self.index)
        inner = (
            run.network.transport(*address)
            if run.network
            else await open_socket_transport(*address)
        )
        inner = EncryptedTransport(inner, Keyring([bytes(32)]), b"bench")
        self.transport = CountedTransport(inner, run.counts)
        async with self.transport, trio.open_nursery() as self.nursery:
            self.cluster = await self.nursery.start(serve_cluster, config, self.transport)
            self.cluster.answers("echo")(self.echo)
            for _ in range(30):
                with contextlib.suppress(GossipError):
                    await self.cluster.join(
                        [str(run.address(each)) for each in seeds], remember=False
                    )
                    break
                await trio.sleep(1)
            task_status.started()
        self.ended.set()

    async def stop(self, *, is_graceful):
        self.is_up = False
        self.log("stop", is_graceful)
        if is_graceful:
            await self.cluster.leave()
        self.nursery.cancel_scope.cancel()
        await self.ended.wait()

    def begin(self):
        cluster = self.cluster
        workloads = self.run.script.workloads
        start = self.nursery.start_soon
        self.is_up = True
        self.serial = count()
        self.groups = Counter()
        self.seats = {}
        self.log("begin")
        start(self.watch_members)
        topics = [f"{each}/0" for each in ("cache", "fanout") if each in workloads]
        if "chat" in workloads:
            topics += [f"process/{self.index}", *(f"group/{room}" for room in self.users["chat"])]
        if topics:
            self.messages = cluster.subscribe(gaps=True)
            for topic in topics:
                self.change(topic, 1)
            start(self.read)
        for user, room in enumerate(self.users["presence"]):
            self.move_presence(user, room)
        for kind, majority_of in (("jobs", None), ("leases", self.run.size)):
            for number in range(10) if kind in workloads else ():
                start(self.offer, f"{kind}/singleton{number}", majority_of)
                start(self.offer, f"{kind}/periodic{number}", majority_of)

    async def watch_members(self):
        with self.cluster.events() as events:
            async for event in events:
                if isinstance(event, trio_gossip.MemberSuspected):
                    self.log("suspect", event.member.name)

    def change(self, topic, by):
        self.groups[topic] += by
        if self.groups[topic] == (by > 0):
            self.log("add" if by > 0 else "discard", topic)
            (self.messages.add if by > 0 else self.messages.discard)(topic)

    def move_chat(self, user, room):
        before = self.users["chat"][user]
        self.users["chat"][user] = room
        if self.is_up:
            self.change(f"group/{room}", 1)
            self.change(f"group/{before}", -1)

    def publish(self, topic):
        if self.is_up:
            self.log("publish", topic, serial := next(self.serial))
            self.cluster.publish(topic, f"{self.lives} {serial} ".encode().ljust(100))

    async def read(self):
        async for item in self.messages:
            if isinstance(item, Gap):
                self.log("gap", item.sender, item.reason)
            else:
                life, serial = map(int, item.payload.split())
                self.log("receive", item.topic, (item.sender, life), serial)

    def move_presence(self, user, room):
        self.users["presence"][user] = room
        if self.is_up:
            if user in self.seats:
                self.seats[user].cancel()
            self.seats[user] = trio.CancelScope()
            who = f"{self.name}.{self.lives}.{user}.{next(self.serial)}"
            self.nursery.start_soon(self.sit, self.seats[user], f"room/{room}", who)

    async def sit(self, scope, room, who):
        presence = self.cluster.presence
        seen = set()
        with scope, contextlib.suppress(GossipError), presence.enter(room, who):
            self.log("enter", who)
            async for people in presence.changes(room):
                for entry in people:
                    if entry.member != self.name and entry.who not in seen:
                        seen.add(entry.who)
                        self.log("see", who, entry.who)

    async def offer(self, key, majority_of):
        async def singleton():
            self.log("run", key, 1)
            try:
                await trio.sleep_forever()
            finally:
                self.log("run", key, -1)

        async def periodic():
            self.log("period", key, trio_gossip.current_job().period)

        if "singleton" in key:
            await self.cluster.run_while_owner(key, singleton, majority_of=majority_of)
        await self.cluster.run_every(key, 2, periodic, majority_of=majority_of)

    async def echo(self, question):
        await trio.sleep(0.005)
        return question.payload

    def call(self, key):
        async def call():
            began = self.run.now()
            cluster = self.cluster
            try:
                await (cluster.ask_owner(key, "echo") if key else cluster.ask_any("role", "echo"))
                self.log("answer", began)
            except GossipError as error:
                if self.is_up:
                    self.log("error", re.sub(r"\d+", "N", f"{type(error).__name__}: {error}"))

        if self.is_up:
            self.nursery.start_soon(call)
