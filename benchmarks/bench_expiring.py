"""Measure keys that expire among eight asyncio workers, beside Redis.

Shapes:
  reads: CPU time for one write and 20 reads, beside SET EX and 20 GETs.
  writes: CPU time for one write, beside SET EX and a PUBLISH to all workers.
  delay: The p99 of the time from a write of 800 bytes until a worker's watcher
      has it, or its Redis subscriber. Each write counts with its last worker.
  loss: The same while nftables drops 2 % of all packets.
  full: Resident memory for each of 100,000 keys of 32 bytes with values of 4,
      and the time from open_member until a new worker is ready with them all.
      --keys changes their number, and raises the members' limits if needed.

There are 200 writes a second, at random times and on random workers. CPU time
is that of all processes, including the Redis server, for values of 100 bytes.
trio-gossip encrypts its traffic, and Redis does not. The contenders take turns
as in bench_everyday.py. The script fails if a write does not arrive.

Every worker handles every write, so lower --rate when you raise --workers.

The loss shape needs root, ip and nft, and is left out otherwise. It moves the
whole run into a new network namespace, so that no other traffic is dropped.

The default run takes about four minutes, and --short about 90 seconds.
"""

from __future__ import annotations

import argparse
import ctypes
import json
import os
import shutil
import subprocess
import tempfile
from collections import defaultdict
from functools import partial

from common import harness
from common.contenders import compare, open_contenders
from expiring.workers import Workers

from trio_gossip import Config

RATE = 200
KEYS = 100_000
CLONE_NEWNET = 0x40000000
DROP = """table inet loss {
    chain input { type filter hook input priority 0; numgen random mod 100 < 2 drop; }
}"""


def cpu(title, reads, target, options, contenders):
    def play(contender, number):
        contender.play("serve", f"{reads}/", options, number, reads=reads)
        return options.writes, []

    compare(title, options, contenders, play, {title: target})


def delay(title, target, options, contenders):
    p99s = defaultdict(list)
    count = options.writes
    values = {"seconds": count / options.rate, "size": 800, "expected": count}
    for number in range(options.rounds + 1):
        for label in reversed(contenders) if number % 2 else contenders:
            contenders[label].request_all("watch")
            seen = contenders[label].play("time_writes", f"w/{target}/", options, number, **values)
            if any(len(each) != count for each in seen):
                raise SystemExit(f"{title}: a write of {label} has not reached all workers")
            last = [max(delays) for delays in zip(*seen, strict=True)]
            if number:  # round 0 is the warm-up
                p99s[label].append(1000 * harness.percentile(last, 0.99))
    rows = [harness.Measure(k, "ms", v, None if k == "redis" else target) for k, v in p99s.items()]
    harness.print_measures(f"{title}; load {harness.load_average():.1f}", rows)


def loss(options, contenders):
    if not options.is_isolated or subprocess.run(["nft", DROP], check=False).returncode:
        print("\nloss is left out: it needs root, ip and nft")
        return
    delay("p99 until all workers have a write, with 2 % loss", 300, options, contenders)
    subprocess.run(["nft", "delete table inet loss"], check=True)


def full(options, contenders):
    ours = contenders["trio-gossip"]
    keys = options.keys
    rows = [harness.Measure("memory for a key, in each worker", "B", ours.fill(keys), 700)]
    if "redis" in contenders:
        rows.append(harness.Measure("in the Redis server", "B", contenders["redis"].fill(keys)[:1]))
    times = [ours.add_worker(f"new-{number}", keys) for number in range(options.rounds)]
    seconds, spent = zip(*times, strict=True)
    target = 3 if keys <= KEYS else None
    rows.append(harness.Measure("a new worker is ready", "s", seconds, target))
    rows.append(harness.Measure("its CPU time", "s", spent))
    harness.print_measures(f"{keys:,} keys; load {harness.load_average():.1f}", rows)


SHAPES = {
    "reads": partial(cpu, "20 reads and one write", 20, 0.5),
    "writes": partial(cpu, "one write", 0, 2),
    "delay": partial(delay, "p99 until all workers have a write", 20),
    "loss": loss,
    "full": full,
}


def isolate():
    """Move this process into a new network namespace, and return whether that was possible."""
    if not (shutil.which("ip") and shutil.which("nft")) or ctypes.CDLL(None).unshare(CLONE_NEWNET):
        return False
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    return True


def raised_limits(options):
    """Return the settings that give all keys of a run room, or none if the defaults do."""
    defaults = Config.lan(name="defaults")
    # Each of the other shapes leaves the keys of its rounds and of its warm-up behind.
    records = options.keys + (len(SHAPES) - 1) * (options.rounds + 1) * options.writes
    if records <= defaults.expiring_records_max:
        return {}
    record_bytes = defaults.expiring_bytes_max // defaults.expiring_records_max
    return {"expiring_records_max": records, "expiring_bytes_max": records * record_bytes}


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", nargs="+", choices=SHAPES, default=SHAPES, help="shapes to run")
    parser.add_argument("--short", action="store_true", help="run three rounds of 300 writes")
    parser.add_argument("--quick", action="store_true", help="run one tiny round with two workers")
    parser.add_argument("--keys", type=int, help="number of keys in the full shape")
    parser.add_argument("--workers", type=int, help="number of workers")
    parser.add_argument("--rate", type=int, default=RATE, help="writes a second, of all workers")
    parser.add_argument("--rounds", type=int, help="number of rounds, or of new workers")
    parser.add_argument("--without-redis", action="store_true", help="measure only trio-gossip")
    parser.set_defaults(loops=["asyncio"])  # for open_contenders
    options = parser.parse_args()
    sizes = {"workers": 8, "rounds": 5, "writes": 800, "keys": KEYS, "settle": 8}
    if options.short:
        sizes |= {"rounds": 3, "writes": 300, "settle": 2}
    if options.quick:
        sizes = {"workers": 2, "rounds": 1, "writes": 20, "keys": 500, "settle": 0.5}
    for name in ("keys", "workers", "rounds", "rate"):
        if (given := getattr(options, name)) is not None:
            sizes[name] = given
    vars(options).update(sizes, source=[("trio-gossip", harness.ROOT)])
    options.is_isolated = "loss" in options.only and isolate()
    harness.describe_run("Keys that expire", sizes)
    os.environ["BENCH_SETTINGS"] = json.dumps(raised_limits(options))  # the workers inherit it
    peer = None if options.without_redis else "redis"
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_RUNTIME_DIR"] = folder  # killed members leave their control sockets behind
        with open_contenders(options, peer, [["all"]] * options.workers, Workers) as contenders:
            for name, shape in SHAPES.items():
                if name in options.only:
                    shape(options, contenders)
    harness.finish()


if __name__ == "__main__":
    main()
