"""The recipe's application, with calls, a topic and jobs in every worker. It runs in the pods."""

import asyncio
import itertools
import json
import os
import runpy
import socket
import time
from contextlib import asynccontextmanager

from trio_gossip import Gap, current_job

recipe = runpy.run_path("/app/app.py")
app = recipe["app"]
journal = socket.create_connection((os.environ["JOURNAL"], 9000))


def report(kind, *values):
    """Send an event to the check. All pods have the same monotonic clock."""
    event = [kind, app.state.cluster.local.name, time.monotonic(), *values]
    journal.sendall(json.dumps(event).encode() + b"\n")


async def answer(question):
    await asyncio.sleep(0.1)
    return question.payload


async def run_period():
    report("period", current_job().period)


async def listen(messages):
    async for each in messages:
        if isinstance(each, Gap):
            report("gap", each.sender, each.reason)
        else:
            report("received", each.sender, int(each.payload))


async def work(cluster, ready, stopping):
    await ready
    for number in itertools.count():
        if stopping.is_set():
            return
        report("published", number)
        cluster.publish("news", b"%d" % number)
        try:
            await asyncio.wait_for(cluster.ask_any("role=web", "echo", b"hello"), 60)
        except Exception as error:
            report("failed", repr(error))
        else:
            report("called")


@asynccontextmanager
async def lifespan(app):
    async with recipe["lifespan"](app):
        cluster, stopping = app.state.cluster, asyncio.Event()
        cluster.answers("echo")(answer)
        cluster.update_tags({"role": "web"})
        cluster.add_cron("tick", "* * * * * *", run_period)
        cluster.add_singleton("singleton", asyncio.Event().wait)
        cluster.expiring("sessions", ttl=60)  # so that the dashboard has a map to show
        app.state.listening = asyncio.create_task(listen(cluster.subscribe("news", gaps=True)))
        report("subscribed")
        ready = asyncio.create_task(cluster.wait_ready())
        working = asyncio.create_task(work(cluster, ready, stopping))
        yield
        stopping.set()
        if ready.done():
            await working


app.router.lifespan_context = lifespan
