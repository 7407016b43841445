"""The check of a run of ``bench_scale.py`` against the promises, and its table."""

from __future__ import annotations

import math
import sys
from bisect import bisect_left
from collections import Counter, defaultdict
from itertools import pairwise
from typing import NamedTuple

import attrs

from scale.script import SECONDS, Script


class Event(NamedTuple):
    """An entry of a worker's log."""

    at: float
    kind: str
    details: list


@attrs.define
class Span:
    """The time during which a member subscribed to a topic."""

    since: float
    until: float


def check_topics(by_kind, delays, faults):
    """A message is owed to each subscription that existed then, and stayed for two more seconds."""
    stopped_at = {who: at for at, who, _ in by_kind["stop"]}
    crashed = {who for _, who, is_graceful in by_kind["stop"] if not is_graceful}
    spans = defaultdict(dict)
    received = {}
    last = {}
    for at, who, topic in by_kind["add"]:
        spans[topic].setdefault(who, []).append(Span(at, stopped_at.get(who, math.inf)))
    for at, who, topic in by_kind["discard"]:
        latest = next(span for span in reversed(spans[topic][who]) if span.since <= at)
        latest.until = at
    for at, who, _, sender, serial in by_kind["receive"]:
        faults["messages delivered twice"] += (who, sender, serial) in received
        faults["messages out of order"] += serial < last.get((who, sender), -1)
        received[who, sender, serial] = at
        last[who, sender] = serial
    gaps = {(who, sender) for _, who, sender, _ in by_kind["gap"]}
    for _, _, sender, reason in by_kind["gap"]:
        faults[f"gaps ({reason}) without a crash"] += all(sender != name for name, _ in crashed)
    owed = 0
    for at, sender, topic, serial in by_kind["publish"]:
        sender_name, _ = sender
        for who, each in spans[topic].items():
            for span in each:
                if span.since <= at < span.until - 2 and who != sender:
                    owed += 1
                    if (arrived := received.get((who, sender, serial))) is not None:
                        delays["new topic" if at - span.since < 1 else "message"].append(
                            (at, arrived - at)
                        )
                    elif (who, sender_name) not in gaps:
                        faults["messages lost without a gap"] += 1
                    elif sender not in crashed:
                        faults["messages lost with a gap"] += 1
    return owed


def check_jobs(by_kind, delays, faults, workloads):
    runners = Counter()
    since = {}
    for at, _, key, change in by_kind["run"]:
        runners[key] += change
        faults["jobs with two runners"] += runners[key] > 1
        if change < 0:
            since[key] = at
        elif key in since:
            delays["handover"].append((since[key], at - since[key]))
    expected = 10 * len({"jobs", "leases"}.intersection(workloads))
    faults["jobs without a runner"] += expected - sum(map(bool, runners.values()))
    periods = defaultdict(list)
    for _, _, key, period in by_kind["period"]:
        periods[key].append(period)
    faults["periodic jobs that never ran"] += expected - len(periods)
    steps = [after - before for each in periods.values() for before, after in pairwise(each)]
    faults["periods that ran twice"] += steps.count(0)
    return sum(round(step / 2) - 1 for step in steps if step)


def report(size, workloads, options, parts):
    """Print the costs and delays of each phase, and return whether all promises were kept."""
    by_kind = defaultdict(list)
    delays = defaultdict(list)
    faults = Counter()
    events = [Event(at, kind, details) for part in parts for at, kind, *details in part.events]
    for at, kind, details in sorted(events, key=lambda event: event.at):
        by_kind[kind].append((at, *details))
    owed = check_topics(by_kind, delays, faults)
    skipped = check_jobs(by_kind, delays, faults, workloads)
    entered = {who: at for at, _, who in by_kind["enter"]}
    for at, _, one, other in by_kind["see"]:
        both = max(entered[one], entered[other])
        if at > both:
            delays["roommate"].append((both, at - both))
    if by_kind["lists"]:
        script = Script(size, workloads, options)
        for phase in options.phases:
            if phase != "idle":
                script.actions(SECONDS.get(phase, options.seconds))
        true = [[] for _ in range(200)]
        for member, rooms in enumerate(script.users["presence"]):
            for room in rooms:
                if room < 200:
                    true[room].append(f"m{member}")
        true = [sorted(each) for each in true]
        faults["members with wrong presence lists"] = sum(
            lists != true for *_, lists in by_kind["lists"]
        )
    delays["call"] = [(began, at - began) for at, _, began in by_kind["answer"]]
    crashes = [at for at, _, is_graceful in by_kind["stop"] if not is_graceful]
    faults["suspicions without a crash"] = 0 if crashes else len(by_kind["suspect"])
    for at, _, text in by_kind["error"]:
        faults[f"calls failed ({text})"] += not any(0 <= at - crash < 5 for crash in crashes)

    name = "+".join(workloads)
    starts = [costs["began"] for costs in parts[0].costs.values()]
    for number, phase in enumerate(parts[0].costs):
        total = sum((Counter(part.costs[phase]) for part in parts), Counter())
        share = size * total["seconds"] / len(parts)
        texts = []
        for kind, each in sorted(delays.items()):
            values = sorted(
                delay for at, delay in each if bisect_left(starts, at + 1e-9) - 1 == number
            )
            if values:
                picked = (values[len(values) // 2], values[len(values) * 99 // 100], values[-1])
                texts.append(f"{kind} " + "/".join(f"{1e3 * value:.1f}" for value in picked))
        print(
            f"{name:9} {size:5} {phase:8} {total['sockets'] / size:7.1f}"
            f" {total['dials'] / share:7.1f}"
            f" {total['packets'] / share:7.1f} {total['writes'] / share:7.1f}"
            f" {total['bytes'] / share / 1e3:7.2f} {1e3 * total['cpu'] / share:7.2f}"
            f" {total['megabytes'] / size:6.1f}  {'; '.join(texts)}"
        )
    totals = {
        "deliveries owed": owed,
        "calls answered": len(delays["call"]),
        "periods skipped": skipped,
    }
    lines = [f"{number} {what}" for what, number in totals.items() if number]
    lines += [f"FAILED: {number} {what}" for what, number in (+faults).items()]
    warnings = sum((part.warnings for part in parts), Counter())
    lines += [f"logged {number} times: {text}" for text, number in warnings.most_common(4)]
    for line in lines:
        print(" " * 16 + line)
    sys.stdout.flush()
    return not +faults
