"""Measure the CPU cost of single messages, calls and idling, beside Redis and gRPC.

Shapes:
  rooms: 200 messages a second, each from a random worker to one of 300 rooms.
      Three workers listen in a room. It runs with 2, 8 and 32 workers.
  everyone: 20 messages a second, each from a random worker to all 32.
  sizes: Evenly spaced messages of 100 B, 10 kB, 100 kB and 1 MB between two
      workers.
  calls: One call at a time that echoes the same sizes, beside grpc.aio with
      and without TLS.
  busy: 20 messages a second to and from a worker that computes in steps of 0.1,
      1 and 3 ms. It compares delays and steps a second, and needs two free cores.
  idle: 32 members that subscribe to one topic and send nothing.

A worker is an asyncio process on loopback. Messages have 100 bytes unless the
shape says otherwise. trio-gossip encrypts its traffic. Of its peers, only
"grpc+tls" does.
The rows that end in "on trio" are the same workers as trio programs, whose
member needs no second thread. The targets of CPU time are for asyncio, except
that calls also have targets on trio.

"CPU" is the user and system time of all of a contender's processes, including
the Redis server, per delivery or call. It includes what the workers spend on
idling meanwhile. "wake-ups" are the voluntary context switches of all their
threads. In the idle shape, both are per member and second.

All processes of a shape stay alive. After a warm-up round, the contenders play
the same traffic in turn, in an order that is reversed in every other round.
Ratios are taken within a round, and printed as median (range). The exit status
is 1 if a message was lost.

With several --source options, each checkout is a contender, and the later ones
are also compared with the first, on the same loop. The idle shape has no peer,
so only this gives it a ratio:

  bench_everyday.py --source old=../old --source new=.

The default run takes about ten minutes, and each contender needs 1.5 GB. The
script starts redis-server, and "pip install --group bench" installs the
clients. It names whatever is missing and runs without it.
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import sys
import tempfile
import time
from collections import Counter, defaultdict
from functools import partial
from typing import NamedTuple

from common import harness
from common.contenders import GRPC_KINDS, Contender, compare, open_contenders, parse_source
from common.harness import spread

SIZES = {
    "100 B": (100, 100),
    "10 kB": (10_000, 100),
    "100 kB": (100_000, 100),
    "1 MB": (1_000_000, 25),
}
"""The bytes of each payload, and how many are sent for each second of a round."""

TARGETS = {
    "rooms, 2 workers": 0.85,
    "rooms, 8 workers": 0.95,
    "rooms, 32 workers": 1.15,
    "everyone, 32 workers": 1.4,
    "sizes, 1 MB": 1.1,
    "calls, 100 kB": 1.0,
    "calls, 100 kB on trio": 0.9,
    "calls, 1 MB": 0.9,
    "calls, 1 MB on trio": 0.8,
}
"""The highest acceptable ratio of CPU time to that of the first contender."""


class BusyRound(NamedTuple):
    """The median delays to and from a worker that computes, and its speed."""

    inbound_ms: float
    outbound_ms: float
    steps_per_second: float


class Workers(Contender):
    """The workers of one library, with commands for messages and calls."""

    MODULE = "everyday.process"

    def exchange(self, traffic, size, seconds):
        """Play a list of (offset, sender, topic), and return the delay of each delivery."""
        sent = Counter(topic for _, _, topic in traffic)
        arguments = []
        common = {"start": time.monotonic() + 0.05, "seconds": seconds, "size": size}
        for at, topics in enumerate(self._topics):
            sends = [(offset, topic) for offset, sender, topic in traffic if sender == at]
            arguments.append({"sends": sends, "expected": sum(sent[t] for t in topics), **common})
        delays = [delay for each in self._request_each("exchange", arguments) for delay in each]
        self.lost += sum(each["expected"] for each in arguments) - len(delays)
        return delays

    def echo(self, count, size):
        """Call the first worker from the second, and return the duration of each call."""
        return self._children.request(self._workers[1], "echo", count=count, size=size)["result"]

    def while_busy(self, step, offsets, seconds):
        """Exchange messages with a worker that computes in steps of ``step`` seconds."""
        request = partial(self._children.request, self._workers[1])
        request("compute", step=step)
        began, before = request("progress", stop=False)["result"]
        inbound, outbound = [
            statistics.median(self.exchange([(at, *route) for at in offsets], 100, seconds))
            for route in ((0, "in"), (1, "out"))
        ]
        ended, after = request("progress", stop=True)["result"]
        return BusyRound(1000 * inbound, 1000 * outbound, (after - before) / (ended - began))


def random_traffic(title, options, topics, rate):
    """Compare with Redis on ``rate`` messages a second, with random times, senders and topics."""
    names = sorted(set().union(*topics))
    seconds = options.seconds

    def play(contender, number):
        rng = random.Random(number)
        traffic = [
            (rng.uniform(0, seconds), rng.randrange(len(topics)), rng.choice(names))
            for _ in range(max(round(rate * seconds), 1))
        ]
        delays = contender.exchange(sorted(traffic), 100, seconds)
        return len(delays), delays

    with open_contenders(options, "redis", topics, Workers) as contenders:
        compare(f"{title}, {len(topics)} workers", options, contenders, play, TARGETS)


def rooms(options):
    for workers in options.workers:
        rng = random.Random(0)
        topics = [[] for _ in range(workers)]
        for room in range(300):
            for listener in rng.sample(topics, min(workers, 3)):
                listener.append(f"room-{room}")
        random_traffic("rooms", options, topics, 200)


def everyone(options):
    random_traffic("everyone", options, [["all"]] * max(options.workers), 20)


def by_size(title, options, peer, topics, send):
    """Compare ``send(contender, count, size)`` for each size of payload."""

    def play(count, size, contender, _):
        delays = send(contender, count, size)
        return len(delays), delays

    with open_contenders(options, peer, topics, Workers) as contenders:
        for name, (size, rate) in SIZES.items():
            count = max(round(rate * options.seconds), 1)
            compare(f"{title}, {name}", options, contenders, partial(play, count, size), TARGETS)


def sizes(options):
    def send(contender, count, size):
        traffic = [(options.seconds * at / count, 0, "one") for at in range(count)]
        return contender.exchange(traffic, size, options.seconds)

    by_size("sizes", options, "redis", [[], ["one"]], send)


def calls(options):
    by_size("calls", options, "grpc", [[], []], Workers.echo)


def busy(options):
    rng = random.Random(0)
    seconds = options.seconds / 2
    offsets = sorted(rng.uniform(0, seconds) for _ in range(max(round(20 * seconds), 1)))
    targets = [
        ("inbound_ms", "ms to it", "at most 3"),
        ("outbound_ms", "ms from it", "at most 3"),
        ("steps_per_second", "steps/s", "at least 0.95"),
    ]
    with open_contenders(options, "redis", [["out"], ["in"]], Workers) as contenders:
        for step in [0.001] if options.quick else [0.0001, 0.001, 0.003]:
            rounds = defaultdict(list)
            for number in range(options.rounds):
                for label in reversed(contenders) if number % 2 else contenders:
                    rounds[label].append(contenders[label].while_busy(step, offsets, seconds))
            print(f"\nbusy, steps of {1000 * step:g} ms; load {harness.load_average():.1f}")
            for field, unit, target in targets:
                figures = {
                    label: [getattr(row, field) for row in rows] for label, rows in rounds.items()
                }
                for label, values in figures.items():
                    line = f"  {label:20} {spread(values, 1):>28} {unit:10}"
                    if label != "redis" and "redis" in rounds:
                        ratios = [a / b for a, b in zip(values, figures["redis"], strict=True)]
                        line += f"  / redis {spread(ratios, 2)}, target {target}"
                    print(line, flush=True)


def idle(options):
    workers = max(options.workers)
    seconds = 2 * options.seconds

    def play(*_):
        time.sleep(seconds)
        return workers * seconds, []

    with open_contenders(options, None, [["all"]] * workers, Workers) as contenders:
        compare(f"idle, {workers} workers", options, contenders, play, TARGETS)


SHAPES = {shape.__name__: shape for shape in (rooms, everyone, sizes, calls, busy, idle)}


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("shapes", nargs="*", metavar="SHAPE", help="shapes to run (default all)")
    add("--source", action="append", type=parse_source, metavar="LABEL=CHECKOUT", help="repeatable")
    add("--workers", type=int, nargs="+", help="default 2 8 32; everyone and idle use the largest")
    loops = ["asyncio", "trio"]
    add("--loops", nargs="+", choices=loops, default=loops, help="our workers' (default both)")
    add("--rounds", type=int, default=5, help="number of rounds (default 5)")
    add("--seconds", type=float, default=2.0, help="length of a round (default 2; idle doubles it)")
    add("--settle", type=float, default=8.0, help="seconds of rest after the joins (default 8)")
    add("--quick", action="store_true", help="run one short round with three workers")
    options = parser.parse_args()
    if options.quick:
        options.rounds = 1
        options.seconds = 0.25
        options.settle = 0.5
    options.workers = options.workers or ([3] if options.quick else [2, 8, 32])
    options.source = options.source or [("trio-gossip", harness.ROOT)]
    labels = ["redis", *GRPC_KINDS, *(label for label, _ in options.source)]
    if not set(options.shapes) <= set(SHAPES):
        parser.error(f"the shapes are {', '.join(SHAPES)}")
    if len(set(labels)) < len(labels):
        parser.error("each --source needs its own label, other than those of the peers")
    if min(options.rounds, options.seconds, *options.workers) <= 0 or options.settle < 0:
        parser.error("--rounds, --seconds and --workers must be positive, and --settle at least 0")
    shown = {name: getattr(options, name) for name in ("workers", "rounds", "seconds")}
    harness.describe_run("Everyday traffic", shown | dict(options.source))
    options.status = 0
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_RUNTIME_DIR"] = folder  # killed members leave their control sockets behind
        for name in options.shapes or SHAPES:
            SHAPES[name](options)
    harness.finish()
    return options.status


if __name__ == "__main__":
    sys.exit(main())
