"""Compare how fast push, pull and push/pull spread one changed record.

Real engines run in the simulator, so machine load does not change the results.
All datagrams are dropped, so only anti-entropy exchanges over streams spread
the record. Members open their exchanges in lockstep over links of equal
latency: what a member learns in one round, it passes on in the next, as in the
theory. Frames and bytes are those that a member has sent, as initiator and
responder, in the native wire format.

The residue s is the fraction of members that lack the record. In theory, a
round in which each member opens one exchange turns s into:

  push       s * exp(s - 1)      near the end it only divides by e
  pull       s * s               slow at first, fast near the end
  push/pull  s * s * exp(s - 1)  about log3(N) rounds in total

The first two are from Demers et al., "Epidemic Algorithms for Replicated
Database Maintenance" (1987), and the third from Karp et al., "Randomized Rumor
Spreading" (2000). In theory, all members have the record when the residue is
less than half a member. Small clusters are a round faster, because both sides
always send their own record, which here is the changed one.
"""

from __future__ import annotations

import argparse
import math
import statistics
from pathlib import Path

import attrs
from common import harness
from common.harness import Measure, print_measures, print_note
from exchange.plot import Curve, draw

from tests.by_reference import ByReferenceCodec
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Frame, Record, SyncMembers
from trio_gossip.engine._queue.pace import push_pull_scale
from trio_gossip.testing import Simulation

MODES = ("push", "pull", "push-pull")
LEGS = {"push": 1, "pull": 2, "push-pull": 2}
SIZES = ((10, 40), (100, 8), (1000, 1))
"""Pairs of cluster size and number of runs per mode."""

INTERVAL = 1.0
ROUNDS_MAX = 60
HOP_SECONDS = 0.001
NEVER = 1e6


class CountingCodec(ByReferenceCodec):
    """Codec that counts frames and their encoded size. Each record's size is cached."""

    def __init__(self) -> None:
        super().__init__()
        self._native = NativeCodec()
        self._sizes: dict[tuple[object, ...], int] = {}
        self._empty = len(self._native.encode_frame(SyncMembers([])))
        self.frames = 0
        self.bytes = 0

    def encode_frame(self, frame: Frame) -> bytes:
        self.frames += 1
        if isinstance(frame, SyncMembers):
            long_head = 0 if len(frame.records) < 24 else 1 if len(frame.records) < 256 else 2
            self.bytes += self._empty + long_head + sum(map(self._size, frame.records))
        else:
            self.bytes += len(self._native.encode_frame(frame))
        return super().encode_frame(frame)

    def _size(self, record: Record) -> int:
        key = (record.name, record.address, record.meta, record.incarnation)
        size = self._sizes.get(key)
        if size is None:
            size = len(self._native.encode_frame(SyncMembers([record]))) - self._empty
            self._sizes[key] = size
        return size


@attrs.frozen
class Spread:
    """Results of one run: per round, the residue and the bytes and frames sent per member."""

    residues: list[float]
    bytes: list[float]
    frames: list[float]

    def rounds_to(self, share: float) -> float:
        """Return the number of rounds until the fraction ``share`` of members has the record."""
        left = 1.0 - share + 1e-9
        return float(next(at for at, residue in enumerate(self.residues) if residue <= left))

    def residue_at(self, size: float) -> float:
        """Return the residue after the last round in which at most ``size`` bytes were sent."""
        reached = [r for r, sent in zip(self.residues, self.bytes, strict=True) if sent <= size]
        return reached[-1]


def spread(n: int, mode: str, seed: int) -> Spread:
    """Change one record, and count the rounds until all members have it."""
    codec = CountingCodec()
    simulation = Simulation(seed, codec=codec, loss=1.0, latency=(HOP_SECONDS, HOP_SECONDS))
    names = [f"member-{number:04}" for number in range(n)]
    simulation.start_converged(
        names,
        exchange=mode,
        push_pull_interval=INTERVAL / push_pull_scale(n),
        probe_interval=NEVER,
        probe_timeout=1.0,
        rejoin_interval=NEVER,
    )
    step = INTERVAL
    for process in simulation.processes.values():
        # Put the members in lockstep. The first exchange was due at a random earlier time.
        process.engine._context.timers.set(("push_pull", 0), simulation.now + step)
        # Gossip falls back to streams when datagrams are lost, and would overtake the exchanges.
        process.engine._components.gossiper._carry = lambda *_: False
    simulation.run(step / 2)
    changed = names[n // 2]
    simulation.do(changed, "update_meta", b"new")
    residues = [1.0 - 1.0 / n]
    sent = [0.0]
    frames = [0.0]
    while residues[-1] > 0.0 and len(residues) <= ROUNDS_MAX:
        simulation.run(step)
        stale = sum(
            process.engine.member(changed).meta != b"new"
            for process in simulation.processes.values()
        )
        residues.append(stale / n)
        sent.append(codec.bytes / n)
        frames.append(codec.frames / n)
    return Spread(residues, sent, frames)


def theory(mode: str, n: int, rounds: int) -> list[float]:
    """Return the expected residue after each round."""
    residues = [1.0 - 1.0 / n]
    for _ in range(rounds):
        s = residues[-1]
        pulled = s if mode == "push" else s * s
        residues.append(pulled if mode == "pull" else pulled * math.exp(s - 1.0))
    return residues


def mean_residues(found: list[Spread]) -> list[float]:
    """Return the mean residue after each round. A finished run counts as zero."""
    rounds = max(len(each.residues) for each in found)
    return [
        statistics.fmean(each.residues[at] if at < len(each.residues) else 0.0 for each in found)
        for at in range(rounds)
    ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--runs", type=int, default=None, help="runs per mode and size")
    parser.add_argument("--nodes", type=int, default=None, help="run only this cluster size")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first run")
    parser.add_argument("--svg", type=Path, default=None, help="plot the largest size to this file")
    options = parser.parse_args()
    sizes = SIZES[:2] if options.quick else SIZES
    if options.nodes:
        sizes = ((options.nodes, 1),)
    parameters = {"seed": options.seed, "interval": INTERVAL}
    harness.describe_run("One changed record, spread by exchanges alone (simulated)", parameters)
    rounds = []
    traffic = []
    residues = []
    curves = []
    for n, usual in sizes:
        runs = options.runs or (2 if options.quick else usual)
        found = {
            mode: [spread(n, mode, options.seed + number) for number in range(runs)]
            for mode in MODES
        }
        print_note(f"{n} members")
        one_table = statistics.fmean(each.bytes[1] for each in found["pull"])
        for mode in MODES:
            these = found[mode]
            label = f"N={n} {mode}, {LEGS[mode]} leg{'s' * (LEGS[mode] > 1)}"
            expected = theory(mode, n, ROUNDS_MAX)
            for share in (0.5, 0.99, 1.0):
                ideal = next(at for at, s in enumerate(expected) if s <= max(1.0 - share, 0.5 / n))
                samples = [each.rounds_to(share) for each in these]
                rounds.append(
                    Measure(f"{label}: to {share:.0%} (theory {ideal})", "rounds", samples)
                )
            traffic += [
                Measure(f"{label}: frames", "", [each.frames[-1] for each in these]),
                Measure(f"{label}: bytes", "KB", [each.bytes[-1] / 1000 for each in these]),
            ]
            for tables in (2, 4, 8):
                at_most = [each.residue_at(tables * one_table) for each in these]
                residues.append(Measure(f"{label}: after {tables} tables", "", at_most))
            curves.append(Curve(n, mode, mean_residues(these), expected))
    print_measures("Rounds until a fraction of the members has the record", rounds)
    print_measures("Sent per member until all have the record", traffic)
    print_measures("Residue by bytes sent per member, in multiples of a full table", residues)
    if options.svg:
        largest = max(curve.members for curve in curves)
        options.svg.write_text(draw([each for each in curves if each.members == largest]))
    harness.finish()


if __name__ == "__main__":
    main()
