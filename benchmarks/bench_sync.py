"""Measure the cost and repair time of anti-entropy (simulated).

Tables:
  - Bytes of a sync: Two engines have tables of 1,000 members (records of about
    100 bytes) that differ in some entries. Bytes are counted from the ping
    until the digests are equal, excluding what a ping and an ack take without
    summaries. With "log known", the engine that is ahead saw the changes
    happen. With "log lost", it was started with them, so buckets must be
    compared. "behind" and "ahead" describe the initiator.
  - Bytes of a comparison of state: One reconciliation of shared keys.
  - Seconds until a missed update is repaired: In an idle cluster, one member
    lacks an update that all others have, and gossip about it has ended.
    memberlist's figures are computed for its push/pull, as the interval / e
    (mean) and 0.97 of the interval (p99).
  - Idle traffic: Packets and streams are listed separately, without UDP, IP
    and TCP headers. memberlist's figure covers only packets. "--only rest"
    measures only this table.
"""

from __future__ import annotations

import argparse
import random

import attrs
from common import harness
from common.harness import Measure, percentile, print_measures

from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.members import Member, MemberState
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Ack, Ping
from trio_gossip.engine import Engine, OpenExchange, SendFrame, SendPacket
from trio_gossip.services._state.reconcile import Comparison, answer_untrusted
from trio_gossip.services._state.records import HybridClock, Record
from trio_gossip.services._state.shared import SharedStore
from trio_gossip.testing import Observer, Simulation
from trio_gossip.testing.checkers.inside import context_of
from trio_gossip.testing.simulation.sharing import SharedTable, TableBase

CODEC = NativeCodec()
MEMBERS = 1000
META = b"m" * 64
FULL_BYTES = 224_000.0
"""Size of two full tables of 1,000 members with records of 103 bytes, without compression."""
AIMS = {(0, True): 18, (0, False): 18, (1, True): 130, (10, True): 3000, (100, True): 17000} | {
    (1, False): 620
}
EXCHANGES_MOST = 200
WARM_SECONDS = 2.0
REPAIR_MOST = 60.0
SPREAD_SECONDS = 2.0
MEMBERLIST_REPAIR = {30: "11 / 29", 100: "33 / 88", 1000: "66 / 175"}
"""Mean and p99 of repair by push/pull alone: the interval / e, and 0.97 of the interval."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--trials", type=int, default=None, help="missed updates per row")
    parser.add_argument("--rest", type=float, default=None, help="virtual seconds of idle time")
    parser.add_argument("--sizes", type=int, nargs="*", default=[30, 100], help="cluster sizes")
    parser.add_argument("--only", choices=["rest"], help="run only this part")
    options = parser.parse_args()
    trials = options.trials or (10 if options.quick else 300)
    rest = options.rest or (60.0 if options.quick else 600.0)
    harness.describe_run("Anti-entropy", {"trials": trials, "rest": rest, "sizes": options.sizes})
    if options.only is None:
        print_measures(f"Bytes of a sync, N={MEMBERS}", list(bytes_measures()))
        print_measures("Bytes of a comparison of state", list(state_measures()))
        repairs = repair_measures(options, trials)
        print_measures("Seconds until a missed update is repaired", repairs)
    print_measures("Idle traffic per member", rest_measures(options, rest))
    harness.finish()


# -- bytes ------------------------------------------------------------------------------------


class PairTable(SharedTable):
    """A table whose owner always probes the same member."""

    other = ""

    def next_in_walk(self, wanted, rng):
        del wanted, rng
        return self.get(self.other)


class Pair:
    """Two engines whose traffic to each other is counted. Traffic to other members is dropped."""

    def __init__(self, mine: TableBase, theirs: TableBase, names: tuple[str, str]) -> None:
        self.now = 100.0
        self.bytes = 0
        self.packets = 0
        self.pings = 0
        self.streams = 0
        self.exchanges: dict[tuple[str, int], tuple[str, int]] = {}
        self.engines: dict[str, Engine] = {}
        for seed, (name, base) in enumerate(zip(names, (mine, theirs), strict=True)):
            rng = random.Random(seed)
            table = PairTable(base, rng)
            table.other = names[1 - seed]
            self.engines[name] = Engine(
                Config.lan(name=name, meta=META, push_pull_interval=1e6, rejoin_interval=1e6),
                base.rows[name].member.address,
                rng=rng,
                packet_limit=1400,
                incarnation=base.rows[name].member.incarnation,
                table=table,
            )
        self.at = {base.rows[name].member.address: name for name in names}

    def start(self, prober: str) -> None:
        """Start both engines. Only ``prober`` will probe."""
        for name, engine in self.engines.items():
            self.perform(name, engine.start(now=self.now, known=True))
        self.detector = prober

    def step(self) -> None:
        """Run one probe and all traffic that immediately follows from it."""
        engine = self.engines[self.detector]
        before = self.pings
        while self.pings == before:
            self.now = max(self.now, engine.next_deadline)
            self.perform(self.detector, engine.handle_timeout(now=self.now))

    def perform(self, name: str, outputs: list) -> None:
        for output in outputs:
            if type(output) is SendPacket and output.address in self.at:
                self.packet(name, self.at[output.address], output.data)
            elif type(output) is OpenExchange:
                self.dial(name, output)
            elif type(output) is SendFrame:
                self.frame(name, output)

    def packet(self, name: str, to: str, data: bytes) -> None:
        self.bytes += len(data) - plain_size(data)
        self.packets += not plain_size(data)
        self.pings += type(CODEC.unpack_untrusted(data)[0]) is Ping
        address = next(address for address, who in self.at.items() if who == name)
        self.perform(to, self.engines[to].receive_packet(data, address, now=self.now))

    def dial(self, name: str, output: OpenExchange) -> None:
        to = self.at.get(output.address)
        if to is None:
            return
        self.streams += 1
        exchange = self.engines[to].new_exchange()
        self.exchanges[(name, output.exchange)] = (to, exchange)
        self.exchanges[(to, exchange)] = (name, output.exchange)
        source = Address("dialler", 1)
        outputs = self.engines[to].exchange_accepted(exchange, source, now=self.now)
        self.perform(to, outputs)
        opened = self.engines[name].exchange_opened(output.exchange, now=self.now)
        self.perform(name, opened)

    def frame(self, name: str, output: SendFrame) -> None:
        to, exchange = self.exchanges[(name, output.exchange)]
        self.bytes += len(output.data)
        received = self.engines[to].exchange_received(exchange, output.data, now=self.now)
        self.perform(to, received)
        if output.more:
            written = self.engines[name].exchange_writable(output.exchange, now=self.now)
            self.perform(name, written)

    def is_equal(self) -> bool:
        one, other = (engine._context.table.tally for engine in self.engines.values())
        return one.digest == other.digest


def plain_size(data: bytes) -> int:
    """Return the size of a ping or ack without its summary, or 0 for any other packet."""
    first = CODEC.unpack_untrusted(data)[0]
    if not isinstance(first, Ping | Ack):
        return 0
    plain = attrs.evolve(first, summary=b"")
    return len(CODEC.pack([CODEC.encode(plain)]))


def bytes_measures():
    for differences in (0, 1, 10, 100):
        for known in (True, False):
            for behind in (True, False):
                found = [sync(differences, known, behind, seed) for seed in range(5)]
                what = f"{differences} differ, log {'known' if known else 'lost'}"
                what += ", initiator behind" if behind else ", initiator ahead"
                yield Measure(
                    what,
                    "bytes",
                    [total for total, _ in found],
                    AIMS.get((differences, known)),
                    memberlist=f"{FULL_BYTES:,.0f}",
                    by_mean=True,
                )
                packets = [float(count) for _, count in found]
                yield Measure(f"  extra packets, {what}", "", packets)


def sync(differences: int, known: bool, behind: bool, seed: int) -> tuple[float, float]:
    """Return the bytes and additional packets of one sync."""
    rng = random.Random(seed)
    old = [
        Member(
            f"member-{n:04}",
            Address(f"10.0.{n // 250}.{n % 250 + 1}", 7946),
            MemberState.ALIVE,
            1_700_000_000,
            META,
        )
        for n in range(MEMBERS)
    ]
    changed = {
        member.name: attrs.evolve(member, incarnation=member.incarnation + 1)
        for member in rng.sample(old[2:], differences)
    }
    stale_name = old[0].name
    informed_name = old[1].name
    base = TableBase.of(old)
    updated = TableBase.of([changed.get(member.name, member) for member in old])
    pair = Pair(base, base if known else updated, (stale_name, informed_name))
    pair.start(stale_name if behind else informed_name)
    if known:
        table = pair.engines[informed_name]._context.table
        for member in changed.values():
            table.replace(table.get(member.name), member, now=pair.now)
    pair.now += 5.0
    for _ in range(EXCHANGES_MOST):
        before = pair.bytes
        pair.step()
        if pair.is_equal() and pair.bytes > before:
            return float(pair.bytes), float(pair.packets)
    raise SystemExit(f"no sync of {differences} differences after {EXCHANGES_MOST} probes")


def state_measures():
    """Yield the bytes that both sides send in a comparison, without framing, TCP and IP."""
    for count, writers in ((100, 10), (1000, 10), (1000, 1000), (60_000, 60)):
        for differences in (0, 1, 10):
            seeds = range(5 if count <= 1000 else 1)
            found = [float(sync_state(count, writers, differences, seed)) for seed in seeds]
            what = f"{count:,} keys of {writers:,} writers, {differences} differ"
            yield Measure(what, "bytes", found)


def sync_state(count: int, writers: int, differences: int, seed: int) -> int:
    """Return the bytes of one comparison."""
    rng = random.Random(seed)
    now_ms = 1_700_000_000_000
    requester, responder = [
        SharedStore(name, now_ms << 20, rng=rng, clock=HybridClock(60_000)) for name in "ab"
    ]
    missing = set(rng.sample(range(count), differences))
    for number in range(count):
        writer = f"member-{number % writers:04}"
        version = number // writers + 1
        stamp = (now_ms + number) << 16
        record = Record(writer, now_ms << 20, version, f"key-{number:05}", stamp, b"v" * 50)
        if number not in missing:
            requester.receive(record, now_ms=now_ms + count)
        responder.receive(record, now_ms=now_ms + count)
    comparison = Comparison(requester, is_new=False)
    size = 0
    while comparison.request is not None:
        answer, _ = answer_untrusted(responder, comparison.request, now_ms=now_ms + count)
        size += len(comparison.request) + len(answer)
        comparison.handle_response(answer, now_ms=now_ms + count)
    assert requester.digest == responder.digest
    return size


# -- time ---------------------------------------------------------------------------------------


def repair_measures(options: argparse.Namespace, trials: int) -> list[Measure]:
    found = []
    for nodes in options.sizes:
        for loss in (0.0, 0.05, 0.25):
            harness.print_note(f"missed updates, N={nodes}, loss {loss:.0%}")
            seconds = missed_updates(nodes, loss, trials)
            calm = loss <= 0.05
            what = f"N={nodes}, loss {loss:.0%}"
            reference = f"{MEMBERLIST_REPAIR.get(nodes, '30 to 180')} (no loss)"
            aim = 0.5 if calm else None
            found.append(Measure(what, "s", seconds, aim, memberlist=reference, by_mean=True))
            late = [percentile(seconds, 0.99)]
            found.append(Measure("  99th percentile", "s", late, 2.0 if calm else None))
    return found


def missed_updates(nodes: int, loss: float, trials: int) -> list[float]:
    """Return, for each trial, the seconds until a member has the update that it missed."""
    rng = random.Random(f"{nodes} {loss} {trials}")
    simulation = Simulation(1, latency=(0.0005, 0.0015), loss=loss)
    names = [f"n{number:04}" for number in range(nodes)]
    simulation.start_converged(names)
    simulation.run(WARM_SECONDS)
    found = []
    for _ in range(trials):
        simulation.run(rng.random() * SPREAD_SECONDS)
        subject, victim = rng.sample(names, 2)
        incarnation = max(
            process.engine.member(subject).incarnation
            for process in simulation.processes.values()
            if process.engine.member(subject) is not None
        )
        for process in simulation.processes.values():
            node = context_of(process)
            entry = node.table.get(subject)
            if process.name != victim and entry is not None:
                newer = attrs.evolve(
                    entry.member, state=MemberState.ALIVE, incarnation=incarnation + 1
                )
                if entry.member.state is MemberState.ALIVE:
                    node.table.replace(entry, newer, now=node.now)
        table = context_of(simulation.processes[victim]).table
        began = simulation.now

        def has_it(table=table, subject=subject, incarnation=incarnation) -> bool:
            entry = table.get(subject)
            return entry is not None and entry.member.incarnation > incarnation

        simulation.run_until(has_it, REPAIR_MOST)
        found.append(simulation.now - began)
    return found


# -- idle traffic ---------------------------------------------------------------------------


class Frames(Observer):
    """Observer that counts the bytes of all stream frames."""

    def __init__(self) -> None:
        self.bytes = 0

    def turned(self, process, outputs) -> None:
        del process
        self.bytes += sum(len(each.data) for each in outputs if type(each) is SendFrame)


def rest_measures(options: argparse.Namespace, seconds: float) -> list[Measure]:
    found = []
    for nodes in options.sizes:
        for summaries in (True, False):
            harness.print_note(f"rest, N={nodes}, summaries {summaries}")
            number, packets, streams = traffic_at_rest(nodes, seconds, summaries)
            what = f"N={nodes}{'' if summaries else ', without summaries'}"
            aim = 80.0 if summaries else None
            found.append(Measure(f"{what}: packets", "1/s", [number]))
            found.append(Measure("  bytes of packets", "bytes/s", [packets], aim, memberlist="106"))
            found.append(Measure("  streams (push/pull)", "bytes/s", [streams]))
            found.append(Measure("  total", "bytes/s", [packets + streams]))
    return found


def traffic_at_rest(nodes: int, seconds: float, summaries: bool) -> tuple[float, float, float]:
    """Return the packets, packet bytes and stream bytes that a member sends per second."""
    simulation = Simulation(1, latency=(0.0005, 0.0015))
    frames = Frames()
    simulation.observe(frames)
    names = [f"n{number:04}" for number in range(nodes)]
    processes = simulation.start_converged(names, summaries=summaries)
    simulation.run(WARM_SECONDS)
    count = sum(process.packets_sent for process in processes)
    size = sum(process.bytes_sent for process in processes)
    frames.bytes = 0
    simulation.run(seconds)
    count = sum(process.packets_sent for process in processes) - count
    size = sum(process.bytes_sent for process in processes) - size
    total = seconds * nodes
    return count / total, size / total, frames.bytes / total


if __name__ == "__main__":
    main()
