"""Measure the cost of API calls from programs that do not run on trio.

The member runs in its own thread. The rest of the process is either idle or
has CPU-bound threads, which hold the GIL for 5 ms at a time. The same calls
made inside the member's own trio run are shown for comparison. The last rows
compare the CPU time of an idle member under trio and under asyncio.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import threading
import time
from contextlib import contextmanager

import trio
from harness import Measure, describe_run, finish, print_measures

from trio_gossip import Config, start_member

HERE = "127.0.0.1:0"

REST = """
import asyncio, sys, time, trio
sys.path[:0] = {path!r}
from trio_gossip import open_member, start_member
async def rest(sleep):
    async with open_member("x", {here!r}, join=[{seed!r}]):
        await sleep(1)
        before = time.process_time()
        await sleep({seconds})
        print(1e3 * (time.process_time() - before) / {seconds})
if {way!r} == "trio":
    trio.run(rest, trio.sleep)
else:
    asyncio.run(rest(asyncio.sleep))
"""


def time_calls(call, calls):
    """Return the duration of each call in microseconds."""
    samples = []
    for number in range(calls):
        before = time.perf_counter()
        call(number)
        samples.append(1e6 * (time.perf_counter() - before))
        time.sleep(0.0005)  # like a program that does other work between calls
    return samples


async def time_in_trio(call, calls):
    samples = []
    for number in range(calls):
        before = time.perf_counter()
        call(number)
        samples.append(1e6 * (time.perf_counter() - before))
        await trio.sleep(0.0005)
    return samples


@contextmanager
def computing(threads):
    """Run ``threads`` CPU-bound threads for the duration of the block."""
    over = False

    def compute():
        while not over:
            sum(range(1000))

    for _ in range(threads):
        threading.Thread(target=compute, daemon=True).start()
    try:
        yield
    finally:
        over = True


def measure_calls(cluster, threads, calls):
    inside, thread = cluster._inside, cluster._thread  # the targets of the proxy's calls
    beside = f"{threads} busy threads" if threads else "idle"

    def write(state):
        return lambda number: state.set("key", str(number).encode())

    with computing(threads):
        members = time_calls(lambda _: cluster.members(), calls)
        outside = time_calls(write(cluster.state), calls)
        in_trio = thread.start(time_in_trio, write(inside.state), calls).future.result()
        posted = time_calls(lambda _: cluster.broadcast(bytes(100)), calls)
        direct = thread.start(time_in_trio, lambda _: inside.broadcast(bytes(100)), calls)
        broadcast_in_trio = direct.future.result()
    aim = None if threads else 15
    return [
        Measure(f"members(), {beside}", "us", members, aim),
        Measure(f"state.set, {beside}", "us", outside),
        Measure(f"state.set in trio, {beside}", "us", in_trio),
        Measure(f"broadcast, {beside}", "us", posted),
        Measure(f"broadcast in trio, {beside}", "us", broadcast_in_trio),
    ]


def measure_rest(seed, way, seconds):
    """Return the CPU milliseconds per second of an idle member in a separate process."""
    settings = {"path": sys.path, "here": HERE, "seed": seed, "way": way, "seconds": seconds}
    done = subprocess.run(
        [sys.executable, "-c", REST.format(**settings)], capture_output=True, text=True, check=True
    )
    return float(done.stdout)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    quick = parser.parse_args().quick
    calls, rounds, seconds = (20, 1, 1) if quick else (500, 5, 20)
    describe_run("Calls from outside trio", {"calls": calls, "idle rounds": rounds})
    with start_member("bench", HERE, config=Config(name="bench", broadcast_rate=1e4)) as cluster:
        found = [each for threads in (0, 1, 2) for each in measure_calls(cluster, threads, calls)]
        rest = {"trio": [], "asyncio": []}
        for _ in range(rounds):  # alternate, because the machine may be busy for a while
            for way, samples in rest.items():
                samples.append(measure_rest(str(cluster.local.address), way, seconds))
    found += [Measure(f"idle CPU, {way}", "ms/s", samples) for way, samples in rest.items()]
    print_measures("Cost of calls, and of an idle member with one peer", found)
    finish()


if __name__ == "__main__":
    main()
