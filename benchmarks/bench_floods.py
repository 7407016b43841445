"""Measure how a member copes with floods, and check for false suspicions.

For each kind of flood, a new, encrypted cluster of four members starts on
loopback. The flooded member has its own process, and the other three share one.
In each process, the members send 500 messages per second, which are recorded
below the encryption layer during a calm period. Then a third process floods the
member, and a short idle period follows.

The flooder sends from its own loopback addresses (127.1.0.1 and up), because
each host has its own share of the stream slots. Flooder and victim are pinned
to one core each, or share the core if there is only one.

Columns:
  - sent/s, read/s, dropped/s: Datagrams that the flooder sent, that the victim
    read, and that the kernel dropped because the receive buffer was full. The
    flooder is faster than any member, so only its core limits the flood.
  - read/CPU s: Datagrams read per second of the victim's CPU time. Compare
    this figure, since other programs do not affect it.
  - to engine: Datagrams from the flooder that the transport accepted as
    genuine, such as accepted replays. With encryption there should be none.
  - streams/s, held: Streams that the flooder opened, and that the victim held
    at the end.
  - MB: Resident memory of the victim before, during and shortly after the
    flood.
  - tick ms, p99: Maximum and p99 delay of a 10 ms periodic task in the
    victim's process. "engine ms" is the engine's own figure, lateness_max.
  - pings, lost: Answered and lost pings from another member's application,
    over datagrams only. Probes also use intermediaries and a stream.
  - susp, failed: Suspicions and failures that any member reported, all of them
    false. Without encryption, a victim whose application gets more replayed
    messages than it reads misses some events (events_lagged). The events of
    the other three members are complete.
  - invented: Members that exist only in the victim's table.

The victim's counters and the outcomes of all probes follow the table.
"""

from __future__ import annotations

import argparse
import json
import os
import secrets
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

from common import harness
from common.harness import percentile, print_note
from common.processes import Child, Children, module_command
from floods.report import Result, report

KINDS = {
    "random": "random bytes",
    "headed": "random bytes after a valid type byte and key id",
    "altered": "recorded datagrams with a changed byte and a new sequence number",
    "replayed": "recorded datagrams, in order",
    "shuffled": "recorded datagrams, out of order",
    "to-others": "datagrams recorded on the way to and from others",
    "half-open": "streams that send nothing",
    "slow": "streams that send one byte per second",
    "joins": "joins under random names, by stream",
    "names": "alive messages of random names, by datagram",
    "mix": "all of these at once, from four hosts",
}
VICTIM = "victim"
OTHERS = ("one", "two", "three")


class FloodChildren(Children):
    """Child processes that run this benchmark's own modules."""

    def program(self, module: str, name: str, *arguments: str) -> Child:
        """Start a module as a program."""
        return self.start(name, module_command(module, *arguments))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument(
        "--only",
        choices=KINDS,
        action="append",
        metavar="KIND",
        help="run only this flood (repeatable): %(choices)s",
    )
    parser.add_argument("--plain", action="store_true", help="flood an unencrypted cluster instead")
    parser.add_argument("--seconds", type=float, help="duration of each flood (default 8)")
    parser.add_argument("--calm", type=float, help="seconds before each flood (default 3)")
    parser.add_argument("--rate", type=float, default=500.0, help="recorded messages per second")
    parser.add_argument("--held", type=int, default=1000, help="streams the flooder tries to hold")
    options = parser.parse_args()
    options.seconds = options.seconds or (1.0 if options.quick else 8.0)
    options.calm = options.calm or (1.0 if options.quick else 3.0)
    options.only = options.only or list(KINDS)
    cores = sorted(os.sched_getaffinity(0))
    parameters = {
        name: value for name, value in vars(options).items() if value not in (None, False)
    }
    harness.describe_run("Floods from a second process", parameters)
    print(
        f"flooder on core {cores[-1]}, flooded member on core {cores[0]}, three members on all "
        f"{len(cores)}; members have the default SO_RCVBUF"
    )
    is_sealed = not options.plain
    results = []
    for kind in options.only:
        print_note(KINDS[kind])
        results.append(flood(kind, is_sealed, cores, options))
    report("sealed" if is_sealed else "plain", results, is_sealed=is_sealed)
    harness.finish()


# -- one flood --------------------------------------------------------------------------


def flood(kind: str, is_sealed: bool, cores: list[int], options: argparse.Namespace) -> Result:
    """Start a cluster, record its traffic, flood one member, and compare before and after."""
    names = [VICTIM, *OTHERS]
    with FloodChildren() as children, tempfile.TemporaryDirectory() as folder:
        victim = children.program("floods.member", VICTIM)
        others = children.program("floods.member", "others")
        os.sched_setaffinity(victim.process.pid, cores[:1])
        hosts = {name: f"127.0.0.{number + 2}" for number, name in enumerate(OTHERS)}
        key = secrets.token_hex(32) if is_sealed else ""
        opened = children.request(victim, "open", hosts={VICTIM: "127.0.0.1"}, key=key)
        target = opened["addresses"][VICTIM]
        children.request(others, "open", hosts=hosts, key=key)
        children.request(others, "join", seed=target, expect=names)
        children.request(victim, "join", seed=target, expect=names)
        children.request(victim, "start_traffic", names=names, rate=options.rate, ping="")
        children.request(others, "start_traffic", names=names, rate=options.rate, ping=VICTIM)
        time.sleep(options.calm)
        recorded = [f"{folder}/{child.name}" for child in (victim, others)]
        for child, path in zip((victim, others), recorded, strict=True):
            children.request(child, "save", path=path)
        plan = {"kind": kind, "to": target, "seconds": options.seconds, "recorded": recorded}
        plan |= {"held": options.held, "hosts": 4 if kind == "mix" else 1}
        plan |= {"sealed": is_sealed, "seed": 1}
        flooder = children.program("floods.flooder", "flooder", json.dumps(plan))
        os.sched_setaffinity(flooder.process.pid, cores[-1:])
        children.collect(lambda who, line: who is flooder and line["done"] == "ready", 1)
        before = _snapshot(children, victim, others, target)
        flooder.send_command("go")
        time.sleep(options.seconds / 2)
        half = victim.resident_megabytes()
        ((_, sent),) = children.collect(
            lambda who, line: who is flooder and line["done"] == "flood", 1
        )
        flooded = _snapshot(children, victim, others, target)
        flooder.send_command("close")
        time.sleep(options.calm / 2)
        after = _snapshot(children, victim, others, target)
    return _compared(kind, sent, before, half, flooded, after)


def _snapshot(children: Children, victim: Child, others: Child, target: str) -> dict[str, Any]:
    """Return the counters of all members and the victim's kernel statistics."""
    here = children.request(victim, "snapshot")
    there = children.request(others, "snapshot")
    return {
        "victim": here["members"][VICTIM],
        "all": {**here["members"], **there["members"]},
        "ticks": here["ticks"],
        "pings": there["pings"],
        "pings_lost": there["pings_lost"],
        "at": here["at"],
        "cpu": victim.cpu_seconds(),
        "memory": victim.resident_megabytes(),
        "kernel_drops": _dropped_by_kernel(target),
    }


def _dropped_by_kernel(target: str) -> int:
    """Return the number of datagrams dropped because the local IPv4 socket's buffer was full."""
    host, _, port = target.rpartition(":")
    wanted = "".join(f"{int(part):02X}" for part in reversed(host.split(".")))
    for line in Path("/proc/net/udp").read_text().splitlines()[1:]:
        columns = line.split()
        if columns[1] == f"{wanted}:{int(port):04X}":
            return int(columns[-1])
    return 0


def _compared(
    kind: str,
    sent: dict[str, Any],
    before: dict[str, Any],
    half: float,
    flooded: dict[str, Any],
    after: dict[str, Any],
) -> Result:
    passed = flooded["at"] - before["at"]
    cpu = flooded["cpu"] - before["cpu"]
    was = before["victim"]
    now = flooded["victim"]
    received = now["received"] - was["received"]
    counters: Counter[str] = Counter()
    probes: Counter[str] = Counter()
    for part in ("counters", "sealed"):
        for name, count in after["victim"][part].items():
            counters[name] += count - was[part].get(name, 0)
    for name, seen in after["all"].items():
        for counter, count in seen["counters"].items():
            if counter.startswith("probe_"):
                probes[counter] += count - before["all"][name]["counters"].get(counter, 0)
    counters["events_lagged"] = after["victim"]["lagged"] - was["lagged"]
    counters["streams_rejected"] = after["victim"]["rejected"] - was["rejected"]
    ours = {VICTIM, *OTHERS}
    accused = [each for seen in after["all"].values() for each in seen["accused"]]
    return Result(
        kind=kind,
        sent=sent["sent"] / sent["seconds"],
        arrived=received,
        received=received / passed,
        kernel_drops=(flooded["kernel_drops"] - before["kernel_drops"]) / passed,
        per_core=received / cpu,
        streams=sent["opened"] / sent["seconds"],
        held=now["streams"],
        passed=sum(
            count - was["heard"].get(host, 0)
            for host, count in after["victim"]["heard"].items()
            if host.startswith("127.1.")
        ),
        cpu=100 * cpu / passed,
        memory_before=before["memory"],
        memory_half=half,
        memory_after=after["memory"],
        tick=1000 * max(flooded["ticks"], default=0.0),
        tick_p99=1000 * percentile(flooded["ticks"] or [0.0], 0.99),
        lateness=1000 * after["victim"]["lateness"],
        stalls=after["victim"]["stalls"] - was["stalls"],
        probes=+probes,
        pings=[1000 * each for each in flooded["pings"]],
        pings_lost=flooded["pings_lost"],
        suspected=[gone for name, gone in accused if name in ours].count(False),
        failed=[gone for name, gone in accused if name in ours].count(True),
        invented=after["victim"]["members"] - len(ours),
        counters=+counters,
    )


if __name__ == "__main__":
    main()
