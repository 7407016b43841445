"""Measure the CPU time of the manual's rate limit among asyncio workers, beside Redis.

Shapes:
  busy: Each client makes requests until its limit or the end of the round.
  quiet: Each client makes one request, so each check starts a window.

The checks come at random times and on random workers, each of which makes one
at a time. CPU time is that of all processes for one check, including idling
and the Redis server. Redis counts with a script, in one round trip from
redis.asyncio. trio-gossip encrypts its traffic, and Redis does not. The
contenders take turns as in bench_everyday.py. The script fails if a request
is refused.

With several --source options, the recipe of each checkout is a contender:

  bench_rate_limit.py --source old=../old --source new=.

The default run takes about two minutes.
"""

from __future__ import annotations

import argparse
import os
import random
import tempfile
import time
from functools import partial

from common import harness
from common.contenders import Contender, compare, open_contenders, parse_source


class Workers(Contender):
    """The workers of one library, which check requests."""

    MODULE = "rate_limit.process"

    def play(self, number, *, shape, options):
        """Spread a round's checks over the workers, and return their number and durations."""
        checks = round(options.rate * options.seconds)
        per_client = options.limit if shape == "busy" else 1
        rng = random.Random(number)
        sends = [[] for _ in self._workers]
        for at in range(checks):
            client = f"{shape}/{number}/{at // per_client}"
            rng.choice(sends).append((rng.uniform(0, options.seconds), client))
        start = time.monotonic() + 0.05
        arguments = [{"start": start, "sends": sorted(each)} for each in sends]
        durations = [each for result in self._request_each("check", arguments) for each in result]
        if len(durations) != checks:
            raise SystemExit(f"only {len(durations)} of {checks} requests were allowed")
        return checks, durations


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    shapes = ["busy", "quiet"]
    add("--only", nargs="+", choices=shapes, default=shapes, help="shapes to run")
    add("--source", action="append", type=parse_source, metavar="LABEL=CHECKOUT", help="repeatable")
    add("--workers", nargs="+", type=int, default=[4, 8], help="numbers of workers")
    add("--limit", type=int, default=1000, help="requests that a client may make in a window")
    add("--rate", type=int, default=1000, help="checks a second, of all workers")
    add("--rounds", type=int, default=5, help="number of rounds")
    add("--seconds", type=float, default=2, help="duration of a round")
    add("--quick", action="store_true", help="run one tiny round with two workers")
    parser.set_defaults(loops=["asyncio"], settle=3)  # for open_contenders
    options = parser.parse_args()
    if options.quick:
        vars(options).update(workers=[2], limit=50, rounds=1, seconds=0.1, settle=0)
    options.source = options.source or [("trio-gossip", harness.ROOT)]
    shown = {name: getattr(options, name) for name in ("limit", "rate", "rounds", "seconds")}
    harness.describe_run("A rate limit", shown)
    os.environ["BENCH_LIMIT"] = str(options.limit)  # the workers inherit it
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_RUNTIME_DIR"] = folder  # killed members leave their control sockets behind
        for count in options.workers:
            with open_contenders(options, "redis", [[]] * count, Workers) as contenders:
                for shape in options.only:
                    play = partial(Workers.play, shape=shape, options=options)
                    compare(f"{shape} clients, {count} workers", options, contenders, play, {})
    harness.finish()


if __name__ == "__main__":
    main()
