"""Measure how long a flush of expiring keys takes while a cluster rotates its key.

All members run in this process, on an in-memory network with real encryption. Time is virtual, so
the figures count round trips and timers, and no CPU time. Each member writes a key and flushes it
once a second. The old key is removed as leaked, so every connection has to be opened again, and
each new connection confirms no flush before its first comparison.
"""

from __future__ import annotations

import argparse
import itertools
import logging
import random
from collections import defaultdict

import trio
from common import harness

from trio_gossip import Cluster
from trio_gossip.testing import GossipNetwork
from trio_gossip_transports import Key, Keyring

PHASE_SECONDS = 3.0


async def play(network: GossipNetwork, size: int) -> dict[str, list[float]]:
    """Return the milliseconds of each flush, by the phase in which it began."""
    old = Key.generate()
    new = Key.generate()
    rng = random.Random(0)
    samples: dict[str, list[float]] = defaultdict(list)
    phase = "warm-up"

    async def write(member: Cluster) -> None:
        tokens = member.expiring("tokens", ttl=3600)
        await trio.sleep(rng.random())
        for number in itertools.count():
            began_in = phase
            began_at = trio.current_time()
            tokens.set(f"{member.local.name} {number}", b"revoked")
            unconfirmed = await tokens.flush()
            assert not unconfirmed, unconfirmed
            samples[began_in].append(1000 * (trio.current_time() - began_at))
            await trio.sleep_until(began_at + 1)

    names = [f"m{number}" for number in range(size)]
    async with (
        network.clusters(*names, keyring=Keyring([old])) as members,
        trio.open_nursery() as nursery,
    ):
        for member in members:
            nursery.start_soon(write, member)
        await trio.sleep(PHASE_SECONDS)
        phase = "before"
        await trio.sleep(PHASE_SECONDS)
        phase = "rotation and the next second"
        await members[0].keys.install(new)
        await members[0].keys.use(new)
        await members[0].keys.remove(old, leaked=True)
        await trio.sleep(1)
        phase = "after"
        await trio.sleep(PHASE_SECONDS)
        nursery.cancel_scope.cancel()
    del samples["warm-up"]
    return samples


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=50)
    parser.add_argument("--latency", type=float, default=0.001, help="seconds, one way")
    options = parser.parse_args()

    logging.disable(logging.WARNING)
    harness.describe_run("Flushes during a key rotation", vars(options))
    network = GossipNetwork(0, latency=options.latency)
    samples = network.run(play, network, options.members)
    measures = [harness.Measure(phase, "ms", times) for phase, times in samples.items()]
    harness.print_measures("Duration of a flush, in virtual time", measures)


if __name__ == "__main__":
    main()
