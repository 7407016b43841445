"""Measure how fast a cluster converges after a partition heals (simulated).

An idle cluster is split into two halves for ten minutes, so each half declares
the other failed and reaps it. Then the partition ends. Times are virtual, so
machine load does not change the results.

"converged" is the time from the end of the partition until every member sees
all members at the same incarnation. Traffic is counted until then, but for at
least 12 seconds, and includes probes. Bytes are those of datagrams; push/pull
exchanges over streams are counted separately.

Checking the target takes about ten minutes:

  bench_heal.py --runs 100 --nodes 100
"""

from __future__ import annotations

import argparse
from collections import Counter

import attrs
import harness
from harness import Measure, print_measures, print_note

from trio_gossip._model.addresses import Address
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Alive, Dead
from trio_gossip.testing import Observer, Process, Simulation

SIZES = (10, 30, 100)
AIM_N = 100
AIM_SECONDS = 10.0
LOSS = 0.05
CUT_SECONDS = 600.0
WATCHED_SECONDS = 12.0
"""Minimum seconds of counted traffic, since the traffic after convergence is a cost too."""

GIVE_UP_SECONDS = 300.0
GONE_PAUSE = 3.0
"""Seconds between two transient members. A thousand of them take fifty minutes."""

POLL_SECONDS = 0.05
BURST_SECONDS = 0.1


class Traffic(Observer):
    """Observer that counts each member's packets and bytes, in total and per 0.1 s."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.reset()

    def reset(self) -> None:
        """Reset the counters."""
        self.packets: Counter[str] = Counter()
        self.bytes: Counter[str] = Counter()
        self.bursts: Counter[tuple[str, int]] = Counter()

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        self.packets[process.name] += 1
        self.bytes[process.name] += len(data)
        self.bursts[process.name, int(self._simulation.now / BURST_SECONDS)] += 1


@attrs.frozen
class Heal:
    """Results of one run. ``seconds`` is infinite if the cluster did not converge in time."""

    seconds: float
    contact: float
    packets: float
    kilobytes: float
    burst: int
    exchanges: float


def heal(n: int, seed: int, loss: float, cut: float, gone: int) -> Heal:
    """Partition a cluster into halves, heal the partition, and measure the convergence."""
    simulation = Simulation(seed, loss=loss)
    names = [f"n{number:04}" for number in range(n)]
    simulation.start_converged(names)
    ours, theirs = names[: n // 2], names[n // 2 :]
    pairs = [pair for one in ours for other in theirs for pair in ((one, other), (other, one))]
    simulation.run(2.0)
    add_failed_members(simulation, gone)
    simulation.links.cut(pairs)
    simulation.run(cut)
    for process in simulation.processes.values():
        half = n // 2 if process.name in ours else n - n // 2
        assert len(process.engine.members()) == half, "the halves still know each other"
    traffic = Traffic(simulation)
    simulation.observe(traffic)
    before = exchanges(simulation)
    simulation.links.mend(pairs)
    began = simulation.now
    contact, seconds = float("inf"), float("inf")
    while simulation.now - began < (
        GIVE_UP_SECONDS if seconds == float("inf") else WATCHED_SECONDS
    ):
        simulation.run(POLL_SECONDS)
        passed = simulation.now - began
        if contact == float("inf") and any(
            len(process.engine.members()) > (n + 1) // 2
            for process in simulation.processes.values()
        ):
            contact = passed
        if seconds == float("inf") and simulation.agree():
            seconds = passed
    return Heal(
        seconds,
        contact,
        sum(traffic.packets.values()) / n,
        sum(traffic.bytes.values()) / n / 1000,
        max(traffic.bursts.values()),
        (exchanges(simulation) - before) / n,
    )


def add_failed_members(simulation: Simulation, count: int) -> None:
    """Make ``count`` members join and fail, each with its own name and address."""
    codec = NativeCodec()
    first, second, *_ = simulation.processes.values()
    for number in range(count):
        name, address = f"pod-{number}", Address(f"10.1.{number // 250}.{number % 250 + 1}", 7946)
        for process in simulation.processes.values():
            reporter = second if process is first else first
            alive = Alive(1, name, address, b"", process.engine.local.versions)
            for message in (alive, Dead(1, name, reporter.name)):
                packet = codec.pack([codec.encode(message)])
                simulation.inject(process.name, packet, reporter.address)
        simulation.run(GONE_PAUSE)


def exchanges(simulation: Simulation) -> int:
    """Return the number of push/pull exchanges completed so far."""
    return sum(
        process.engine.statistics().counters.get("sync_done", 0)
        for process in simulation.processes.values()
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--runs", type=int, default=None, help="runs per size (default 8)")
    parser.add_argument("--nodes", type=int, default=None, help="run only this cluster size")
    parser.add_argument("--loss", type=float, default=LOSS, help=f"packet loss (default {LOSS})")
    parser.add_argument(
        "--cut", type=float, default=CUT_SECONDS, help="partition seconds (default 600)"
    )
    parser.add_argument("--gone", type=int, default=0, help="members that failed earlier")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first run")
    options = parser.parse_args()
    runs = options.runs or (2 if options.quick else 8)
    sizes = (options.nodes,) if options.nodes else SIZES[:2] if options.quick else SIZES
    parameters = {
        "runs": runs,
        "loss": options.loss,
        "cut": options.cut,
        "gone": options.gone,
        "seed": options.seed,
    }
    harness.describe_run("Convergence after a 50/50 partition (simulated)", parameters)
    times, costs = [], []
    for n in sizes:
        found = [
            heal(n, seed, options.loss, options.cut, options.gone)
            for seed in range(options.seed, options.seed + runs)
        ]
        worst = max(found, key=lambda each: each.seconds)
        print_note(f"{n} members: worst {worst.seconds:.2f} s, run {found.index(worst) + 1}")
        aim = AIM_SECONDS if n == AIM_N else None
        times += [
            Measure(f"N={n}: first contact between the halves", "s", [h.contact for h in found]),
            Measure(
                f"N={n}: converged",
                "s",
                [h.seconds for h in found],
                memberlist="never",
            ),
            Measure(f"N={n}: worst run", "s", [worst.seconds], aim, memberlist="never"),
        ]
        costs += [
            Measure(f"N={n}: packets per member", "", [h.packets for h in found]),
            Measure(f"N={n}: bytes of packets per member", "KB", [h.kilobytes for h in found]),
            Measure(f"N={n}: exchanges per member", "", [h.exchanges for h in found]),
            Measure(f"N={n}: peak packets per member in 0.1 s", "", [h.burst for h in found]),
        ]
    print_measures("Time from the end of the partition", times)
    print_measures(f"Traffic in the first {WATCHED_SECONDS:g} s, probes included", costs)
    harness.finish()


if __name__ == "__main__":
    main()
