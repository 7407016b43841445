"""Measure the cost of replicating a burst of writes.

One of 32 members writes 1,000 short keys in one step, first to cluster.state
and then to cluster.shared. All members are real clusters in one process, on
the test kit's network with virtual time. Each sample is one burst with its own
seed.

Rows:
  - CPU for an arrival: All CPU time from the last write until five seconds
    after every member has every key, divided by keys and receivers. It
    includes redundant copies, forwarding, trio and the in-memory network.
  - arrival / write: The same as a multiple of one set() call in the same run.
    This ratio depends less on the machine.
  - until fully replicated: Virtual seconds, in steps of 0.05.
"""

from __future__ import annotations

import argparse
import time
from typing import NamedTuple

import trio
from common import harness

from trio_gossip.testing import GossipNetwork

POLL_SECONDS = 0.05
"""Virtual seconds between checks whether a member has all keys."""

TAIL_SECONDS = 5.0
"""Virtual seconds after the last arrival whose CPU time and packets still count."""

ARRIVAL_AIM = 2.0
"""Target for the CPU time of an arriving key, as a multiple of the CPU time of a write."""


class Result(NamedTuple):
    """The figures of one burst."""

    write_us: float
    arrival_us: float
    seconds: float
    packets: float


async def burst(network: GossipNetwork, scope: str, members: int, keys: int, loss: float) -> Result:
    """Write keys to ``cluster.state`` or ``cluster.shared``, and wait for full replication."""
    names = [f"m{number:02}" for number in range(members)]
    async with network.clusters(*names) as (writer, *others):
        await trio.sleep(10)
        if loss:
            network.lossy(loss)
        where = {"member": names[0]} if scope == "state" else {}
        sent = network.statistics().sent
        began = trio.current_time()
        cpu = time.process_time()
        for number in range(keys):
            getattr(writer, scope).set(f"lobby/user-{number}", b"here")
        written = time.process_time()
        for cluster in others:
            for number in range(keys):
                # Polling in virtual time keeps the cost of a subscription out of the figure.
                while getattr(cluster, scope).get(f"lobby/user-{number}", **where) is None:  # noqa: ASYNC110
                    await trio.sleep(POLL_SECONDS)
        seconds = trio.current_time() - began
        await trio.sleep(TAIL_SECONDS)
        return Result(
            1e6 * (written - cpu) / keys,
            1e6 * (time.process_time() - written) / keys / len(others),
            seconds,
            (network.statistics().sent - sent) / members,
        )


def measure(scope: str, options: argparse.Namespace) -> list[harness.Measure]:
    """Run one burst for each seed, and return the lines of the table."""
    runs: list[Result] = []
    for seed in range(options.runs):
        network = GossipNetwork(seed, latency=(0.0002, 0.001))
        runs.append(network.run(burst, network, scope, options.members, options.keys, options.loss))
    ratios = [run.arrival_us / run.write_us for run in runs]
    return [
        harness.Measure(f"{scope}: CPU for a write", "us", [run.write_us for run in runs]),
        harness.Measure(f"{scope}: CPU for an arrival", "us", [run.arrival_us for run in runs]),
        harness.Measure(f"{scope}: arrival / write", "", ratios, aim=ARRIVAL_AIM),
        harness.Measure(f"{scope}: until fully replicated", "s", [run.seconds for run in runs]),
        harness.Measure(f"{scope}: packets per member", "", [run.packets for run in runs]),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--only", choices=["state", "shared"], help="run only this store")
    parser.add_argument("--members", type=int, help="cluster size (default 32)")
    parser.add_argument("--keys", type=int, help="keys in a burst (default 1000)")
    parser.add_argument("--runs", type=int, help="bursts, each with its own seed (default 5)")
    parser.add_argument("--loss", type=float, default=0.0, help="packet loss, 0 to 1 (default 0)")
    options = parser.parse_args()
    defaults = {"members": (4, 32), "keys": (100, 1000), "runs": (1, 5)}
    for name, (quick, normal) in defaults.items():
        if getattr(options, name) is None:
            setattr(options, name, quick if options.quick else normal)
    harness.describe_run("A burst of writes", vars(options))
    for scope in ("state", "shared"):
        if options.only in (None, scope):
            harness.print_measures(f"cluster.{scope}", measure(scope, options))
    harness.finish()


if __name__ == "__main__":
    main()
