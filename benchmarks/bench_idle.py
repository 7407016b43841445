"""Measure the traffic of an idle member, by the size of its cluster (simulated).

Real engines with the default settings run in virtual time, so the machine and
its load do not change the results. Figures are per member and second. Bytes are
the engine's, before encryption and without UDP, TCP and IP headers.
"bench_detection.py --idle" and "--netns" count the bytes of real members.
"""

from __future__ import annotations

import argparse

from common import harness
from common.harness import Measure

from trio_gossip.engine import SendFrame
from trio_gossip.testing import Observer, Simulation

WARM_SECONDS = 2.0


class Frames(Observer):
    """Observer that counts the bytes of all stream frames."""

    def __init__(self) -> None:
        self.bytes = 0

    def turned(self, process, outputs) -> None:
        del process
        self.bytes += sum(len(each.data) for each in outputs if type(each) is SendFrame)


def measure(members: int, seconds: float) -> list[Measure]:
    """Return the packets and bytes that a member sends per second."""
    simulation = Simulation(1, latency=(0.0005, 0.0015))
    frames = Frames()
    simulation.observe(frames)
    processes = simulation.start_converged([f"n{number:04}" for number in range(members)])
    simulation.run(WARM_SECONDS)
    count = sum(process.packets_sent for process in processes)
    size = sum(process.bytes_sent for process in processes)
    frames.bytes = 0
    simulation.run(seconds)
    count = sum(process.packets_sent for process in processes) - count
    size = sum(process.bytes_sent for process in processes) - size
    total = seconds * members
    return [
        Measure("packets", "1/s", [count / total]),
        Measure("bytes of packets and streams", "1/s", [(size + frames.bytes) / total]),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--sizes", type=int, nargs="+", default=[10, 100, 1000], help="members (10 100 1000)")
    add("--seconds", type=float, default=60, help="virtual seconds to count (60)")
    add("--quick", action="store_true", help="run briefly, as a smoke test")
    if parser.parse_args().quick:
        parser.set_defaults(sizes=[8], seconds=10)
    options = parser.parse_args()
    harness.describe_run("Idle traffic", vars(options))
    for members in options.sizes:
        harness.print_measures(f"{members} members", measure(members, options.seconds))
    harness.finish()


if __name__ == "__main__":
    main()
