"""An ASGI application with a handler, 30 jobs and a periodic job. It records them in ``log``."""

import asyncio
import fcntl
import os

from trio_gossip import current_job, open_member

TAG = "role=worker"


def record(*words):
    with open("log", "a") as log:
        log.write(" ".join(map(str, (*words, os.getpid()))) + "\n")


async def work(question):
    await asyncio.sleep(0.3)
    return question.payload


def try_lock(file):
    """Try to take a file lock, which detects a second runner without relying on clocks."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        record("overlap", current_job().key)


async def job():
    key = current_job().key
    with open(key, "w") as file:  # noqa: ASYNC230 - an empty file in a test
        try_lock(file)
        record("start", key)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.2)  # the next runner has to wait for this clean-up
            record("end", key)


async def tick():
    record("period", current_job().period)
    await asyncio.sleep(0.1)


async def asgi(scope, receive, send):
    assert scope["type"] == "lifespan"
    await receive()
    name, seeds = os.environ["NAME"], [os.environ["SEED"]]
    async with open_member(name, "127.0.0.1:0", join=seeds, tags={"role": "worker"}) as cluster:
        cluster.answers("work")(work)
        offers = [cluster.run_while_owner(f"job-{number}", job, tag=TAG) for number in range(30)]
        offers.append(cluster.run_every("tick", 0.25, tick, tag=TAG))
        running = asyncio.gather(*offers, return_exceptions=True)
        await send({"type": "lifespan.startup.complete"})
        await receive()
    await running
    await send({"type": "lifespan.shutdown.complete"})
