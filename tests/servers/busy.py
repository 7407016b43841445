"""Applications for real servers, whose first worker has work in flight when it is stopped.

That worker runs a singleton, a scheduled run and the handler of a call. Each of them writes
"begun" to its own shared key, waits until the test unlocks the file ``gate``, and writes "done".
The singleton gets to the gate only when it is told to stop, which shows that the drain has begun.
"""

import asyncio
import fcntl
import logging
import os
import sys
import threading
from contextlib import suppress

import programs

from trio_gossip import current_job, open_member, start_member

EVERY_SECOND = "* * * * * *"
BUSY = {"role": "busy"}

VARIANTS = os.environ["VARIANTS"].split()
"""With "run_", the jobs are offered from the program's own threads or tasks. With "sentry",
Sentry's events are printed.
"""

STARTING = threading.Lock()
started = []

logging.basicConfig()


def arguments():
    """Return the member's arguments, and lock a file until the process has exited."""
    fcntl.flock(os.open(f"p{os.getpid()}", os.O_CREAT), fcntl.LOCK_EX)
    tags = {}
    with suppress(FileExistsError):
        os.mkdir("first")
        tags = BUSY
    return programs.arguments() | {"tags": tags, "drain_timeout": 60}


def pass_gate():
    with open("gate") as gate:
        fcntl.flock(gate, fcntl.LOCK_SH)


def use_pool():
    from concurrent.futures import ThreadPoolExecutor  # late, as libraries import it

    with ThreadPoolExecutor() as pool:
        return pool.submit(bytes, b"done").result()


def start_sentry():
    import sentry_sdk
    from sentry_sdk.integrations.asyncio import AsyncioIntegration
    from sentry_sdk.integrations.logging import LoggingIntegration

    class Printer(sentry_sdk.transport.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                print("ERROR for Sentry:", event.get("exception", event), flush=True)

    sentry_sdk.init(
        "http://key@127.0.0.1/1",
        transport=Printer,
        integrations=[AsyncioIntegration(), LoggingIntegration(event_level=logging.ERROR)],
        auto_enabling_integrations=False,
    )


# -- threads ----------------------------------------------------------------------------------


def start():
    """Start this process's member and its work, unless that has been done."""
    with STARTING:
        if not started:
            started.append(start_member(**arguments()))
            add_work(started[0])
    return started[0]


def add_work(cluster):
    cluster.answers("echo")(lambda question: question.payload)

    @cluster.answers("call")
    def call(_):
        cluster.shared.set("call", b"begun")
        pass_gate()
        cluster.shared.set("call", b"done")
        return b"done"

    def run():
        cluster.shared.set("run", b"begun")
        pass_gate()
        assert cluster.ask(cluster.local.name, "echo", b"own") == b"own"
        cluster.shared.set("run", use_pool())

    def singleton():
        cluster.shared.set("singleton", b"begun")
        while not current_job().wait(60):
            pass
        cluster.shared.set("singleton", b"stopping")
        pass_gate()
        cluster.shared.set("singleton", b"done")

    if "run_" in VARIANTS:
        for target, *args in (
            (cluster.run_cron, "run", EVERY_SECOND, run),
            (cluster.run_while_owner, "singleton", singleton),
        ):
            threading.Thread(target=target, args=args, kwargs={"tag": BUSY}).start()
        threading.Thread(target=list, args=[cluster.subscribe("news")]).start()
    else:
        cluster.add_cron("run", EVERY_SECOND, run, tag=BUSY)
        cluster.add_singleton("singleton", singleton, tag=BUSY)


def wsgi(environ, respond):
    """Serve a request, starting the member on the first request."""
    start()
    respond("200 OK", [])
    return [b""]


def post_worker_init(_worker):
    """Start the member, if this module is gunicorn's configuration."""
    import busy  # gunicorn has loaded this file under another name

    busy.start()


# -- asyncio ----------------------------------------------------------------------------------


def add_async_work(cluster):
    @cluster.answers("echo")
    async def echo(question):
        return question.payload

    @cluster.answers("call")
    async def call(_):
        cluster.shared.set("call", b"begun")
        await asyncio.to_thread(pass_gate)
        cluster.shared.set("call", b"done")
        return b"done"

    async def run():
        cluster.shared.set("run", b"begun")
        await asyncio.to_thread(pass_gate)
        assert await cluster.ask(cluster.local.name, "echo", b"own") == b"own"
        cluster.shared.set("run", use_pool())

    async def singleton():
        cluster.shared.set("singleton", b"begun")
        try:
            await asyncio.Event().wait()
        finally:
            cluster.shared.set("singleton", b"stopping")
            await asyncio.to_thread(pass_gate)
            cluster.shared.set("singleton", b"done")

    if "run_" in VARIANTS:
        started.append(asyncio.create_task(cluster.run_cron("run", EVERY_SECOND, run, tag=BUSY)))
        started.append(
            asyncio.create_task(cluster.run_while_owner("singleton", singleton, tag=BUSY))
        )
    else:
        cluster.add_cron("run", EVERY_SECOND, run, tag=BUSY)
        cluster.add_singleton("singleton", singleton, tag=BUSY)


async def asgi(scope, receive, send):
    """Run a member for the lifespan of the ASGI application."""
    assert scope["type"] == "lifespan"
    await receive()
    if "sentry" in VARIANTS:
        start_sentry()
    async with open_member(**arguments()) as cluster:
        add_async_work(cluster)
        await send({"type": "lifespan.startup.complete"})
        await receive()
    await send({"type": "lifespan.shutdown.complete"})


# -- scripts that never stop calling their own member -----------------------------------------


def main():
    cluster = start()
    while True:
        cluster.ask(cluster.local.name, "echo")


async def async_main():
    async with open_member(**arguments()) as cluster:
        add_async_work(cluster)
        while True:
            await cluster.ask(cluster.local.name, "echo")


if __name__ == "__main__":
    asyncio.run(async_main()) if "asyncio" in sys.argv else main()
