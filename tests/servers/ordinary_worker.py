"""A worker with a key, a store, a saved replica and each kind of job, which runs until SIGTERM.

Arguments: a name, ``trio`` or ``asyncio``, the number of the release, and the seeds. Each line of
input is a command of ``obey``, and each line of output is ``[event, value]``.
"""

import json
import logging
import os
import sys
import time
from itertools import count

import anyio

from trio_gossip import GossipError, Key, current_job, open_member
from trio_gossip._util.version import VERSION


def report(event, value=None):
    # One write, because jobs and warnings also come from other threads.
    os.write(sys.stdout.fileno(), json.dumps([event, value]).encode() + b"\n")


class WarningReporter(logging.Handler):
    def emit(self, record):
        report("warning", self.format(record))


class Counts:
    """A replica with a number for each worker, which only grows."""

    def __init__(self):
        self.by_worker = {}

    def snapshot(self):
        return json.dumps(self.by_worker, sort_keys=True).encode()

    def merge(self, data):
        for name, number in json.loads(data).items():
            self.by_worker[name] = max(number, self.by_worker.get(name, 0))


async def echo(question):
    return question.payload


async def lead():
    report("leading")
    await anyio.sleep_forever()


def poll():
    while not current_job().wait(1):
        pass


async def tick():
    report("tick", current_job().period)
    await anyio.sleep(0.3)  # stands in for work, so that deploys meet runs in progress


def clean_up():
    time.sleep(0.3)  # as above


async def migrate(key):
    report("ran once", key)
    await anyio.sleep(0.3)


async def rotate_key(cluster):
    listed = await cluster.keys.list()
    old = listed.answers[cluster.local.name].primary
    new = Key.generate()
    await cluster.keys.install(new)
    await cluster.keys.use(new)
    await cluster.keys.remove(old)


async def obey(cluster, command):
    match command.split():
        case ["rotate"]:
            await rotate_key(cluster)
        case ["trigger"]:
            await cluster.trigger_job("clean-up")
        case ["once", key]:
            await cluster.run_once(key, migrate, key)
        case ["forget", name]:
            await cluster.forget(name)
        case _:
            raise ValueError(f"unknown command: {command}")
    report("obeyed", command)


async def next_command(seconds):
    """Return the next line of input, or None if there is none in time."""
    with anyio.move_on_after(seconds):
        await anyio.wait_readable(sys.stdin.fileno())
        return sys.stdin.readline().strip()
    return None


async def call_a_worker(cluster):
    try:
        await cluster.ask_any("role=web", "echo", b"hello", timeout=10)
    except GossipError as error:
        report("call failed", repr(error))


async def main(name, release, seeds):
    options = {"cluster": "shop", "join": seeds, "tags": {"role": "web"}, "http": "0.0.0.0:7980"}
    async with open_member(name, keyring="cluster.keys", store="gossip.db", **options) as cluster:
        cluster.answers("echo")(echo)
        await cluster.wait_ready()
        await cluster.run_once(f"migrate-{release}", migrate, f"migrate-{release}")

        cluster.add_singleton("lead", lead)
        cluster.add_singleton("poll", poll, sticky=True)
        cluster.add_singleton("export", anyio.sleep_forever, majority_of=9)
        cluster.add_every("tick", 2, tick)
        cluster.add_cron("clean-up", "* * * * * SUN,FRI", clean_up)

        counts = Counts()
        replica = await cluster.replicate(
            "counts", snapshot=counts.snapshot, merge=counts.merge, save=True
        )
        sessions = cluster.expiring("sessions", ttl=60)
        report("ready", VERSION)

        for number in count():
            delta = json.dumps({name: number}).encode()
            counts.merge(delta)
            replica.publish(delta)
            cluster.shared.set_json(f"setting/{number % 20}", number)
            sessions.set_json(f"{name}/{number}", number)
            report("members", len(cluster.members()))
            await call_a_worker(cluster)
            if command := await next_command(0.5):
                await obey(cluster, command)


if __name__ == "__main__":
    name, library, release, *seeds = sys.argv[1:]
    logging.getLogger().addHandler(WarningReporter())
    anyio.run(main, name, release, seeds, backend=library)
