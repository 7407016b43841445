"""A worker for ``test_old_jobs.py``, which runs on every release that has ``run_while_owner``.

Arguments: its name, its port, the seed's port, and ``streams`` or ``datagrams``: with the latter,
its dials hang once it has joined. It prints the jobs that it runs whenever they change, and leaves
when its input ends.
"""

import json
import sys

import trio

from trio_gossip_transports import open_member

KEYS = [f"job-{number}" for number in range(12)]


async def main(name, port, seed, passes):
    running = set()

    def report():
        print(json.dumps(sorted(running)), flush=True)

    async def job(key):
        running.add(key)
        report()
        try:
            await trio.sleep_forever()
        finally:
            running.remove(key)
            report()

    async def blocked(*_args, **_options):
        await trio.sleep_forever()

    async with (
        open_member(name, f"127.0.0.1:{port}", join=[f"127.0.0.1:{seed}"]) as cluster,
        trio.open_nursery() as nursery,
    ):
        if passes == "datagrams":
            transport = type(cluster._driver.transport)
            transport.open_stream = transport.dial = blocked
        report()
        for key in KEYS:
            nursery.start_soon(cluster.run_while_owner, key, job, key)
        await trio.to_thread.run_sync(sys.stdin.read, abandon_on_cancel=True)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
