r"""Measure failure detection: its latency, false positives and idle cost.

Each member is a separate process, and each name in --profile is a separate
cluster: a profile of this library, "rounds" for lan with eager_copies=0,
"memberlist" for this engine with memberlist's rules, or "go" for
hashicorp/memberlist itself (peers/memberlist, built on demand). All clusters
run at the same time and get the same faults at the same time, so all figures
of a table come from one machine under one load.
"go" needs the Debian packages golang-go and
golang-github-hashicorp-memberlist-dev; without them, the script reports that
it is skipped.

Suspicions and failures are events, counted at each observer. Events about a
victim do not count as false while the victim is down.

Real processes on loopback:
  - Default (five minutes): Send SIGKILL to one of 30 members, 20 times. The
    times come from the events that the other members print, on one monotonic
    clock. The first suspicion may be local to the prober; memberlist does not
    report those to the application, so they are read from its log. With 20
    kills, p99 is the maximum. "restarted" is the time from relaunching the
    process on the same port until all members see its new metadata, including
    Python's start-up.
  - --stop (five minutes): Pause a member with SIGSTOP for 2, 5 and 9 s, ten
    times each. "declared failed" counts the pauses after which at least one
    member had declared the paused member failed.
  - --idle: Count packets, bytes and CPU time of idle members, after 25 s in
    which gossip about the joins dies down. Bytes exclude UDP and IP headers.
    CPU time comes from the kernel.

Network namespaces (--netns; needs root and nftables; five minutes):
  Each host is a network namespace with one member of each cluster. The hosts
  share a bridge in a namespace of its own. All namespaces are removed at the
  end, also after Ctrl-C. Blackouts and partitions are nftables rules on the
  bridge, since few small kernels have netem.

  - "cable out" takes a host's link down. Nothing comes back, and after some
    seconds its neighbours cannot even resolve its address.
  - A "blackout" cuts off one host, or all, for 3 s. No member should fail.
  - "recovered" counts from the end of the fault. A cluster that has not
    converged 45 s later counts as "never", and its lost members are restarted.

The whole job (--compare CASE ...; a quarter of an hour for all cases):
  One table gives the median and range of --times runs. A run that has no
  result --limit seconds after its fault is reported as such, and counts as the
  slowest. Clusters rest for 10 s after they have converged.

  - start: Launch a process, until it and its seed see each other. Memory is
    its resident size after that.
  - two-killed, half-killed: Send SIGKILL to two of 3 members, or to half of
    30, until every survivor has declared every victim failed.
  - two-cut-off: Take down the links of two of 3 hosts, until the third has
    declared both failed.
  - split: Drop all IP packets between the halves of 10 hosts for 60 s, or
    until they have declared each other failed if that takes longer. The time
    counts from the end of the split. Neither program calls join again.
  - broadcasts: Random members of 30 broadcast 32 bytes, at 10 and at 100 a
    second in all, for 10 s. Deliveries and the CPU time of all members count
    for half as long again, and include idling. The contenders take turns.
    memberlist does not relay messages, so its program puts each new one into
    a TransmitLimitedQueue. "until all have one" runs from the command to the
    sender until the last delivery. It is a run's median over the broadcasts
    that reached every member. --profile lan,rounds,go shows what eager gossip
    costs and gains.

  two-cut-off and split need root and nftables. Their runs are simultaneous,
  each on its own network.

Simulation (--sim; all cases together take hours):
  Real engines and the real codec run in virtual time, with the same seeds for
  all profiles, so machine load does not change the results. Links take 0.1 to
  1 ms; one packet in a hundred takes longer, with a heavy tail. Loss also
  affects streams. A connection is established in time only if neither the SYN
  nor its reply is lost.

  - "false deaths" counts declarations of healthy members as failed, at each
    observer. The number in brackets counts only healthy observers.
    "distinct" is the number of members affected.
  - "impaired failed" counts the fault episodes in which a healthy member
    declared the impaired member failed.

Cases (--case, repeatable):
  - killed, killed-128, killed-1000: A process is killed, and its host refuses
    traffic.
  - host-gone, host-gone-128, host-gone-1000: A host vanishes, and nothing
    comes back.
  - small, mass, hung, killed-in-loss: Clusters of 2, 3 and 5; 30 % and 60 % of
    the members fail together; a process hangs forever; a failure under 25 %
    loss.
  - grid-io, grid-pause: The experiment of the Lifeguard paper, in which C
    members are repeatedly blocked together for D seconds.
  - rest, loss, bursts: 0 to 5 % loss; 25 % loss for ten minutes; brief total
    loss at one host, or at eight together.
  - pause, silence, stalls, no-streams: A process pauses; a machine pauses;
    short stalls everywhere; a pause while streams are blocked.
  - one-way, bad-link, deaf, slow, rejected: Faults local to a member;
    firewalls that refuse connections on behalf of live hosts.
  - distances, lone: Three sites across an ocean; one distant member.
  - liar: A member keeps accusing a healthy, a paused and a vanished member,
    with forged confirmations.
  - churn, restarts: Joins and leaves while eight members are blocked; a
    process that restarts quickly.

To simulate a case and plot the distribution of its detection times:

  bench_detection.py --sim --case killed --runs 100 \
      --profile lan,memberlist --json samples.json
  bench_detection.py --draw samples.json --svg plot.svg
"""

from __future__ import annotations

import argparse
import json
import random
import signal
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import attrs
from common import harness
from common.namespaces import NoNamespacesError
from detection import cuts, idle, kills, stops
from detection.arena import Arena, Host, open_arenas
from detection.compared import broadcasts, faults, start
from detection.compared.plan import Plan
from detection.compared.results import Results
from detection.namespaces import Network, check_namespaces
from detection.plot import draw_file
from detection.profiles import NoProfileError, split_profiles
from detection.sides import GO, Side, memberlist, ours
from detection.simulated import running
from detection.simulated.catalogue import CASES
from peers.building import NoPeerError, build_memberlist

NODES = 30
HOSTS = 10

COMPARISONS = {
    "start": start.start_process,
    "two-killed": faults.kill_two,
    "half-killed": faults.kill_half,
    "two-cut-off": faults.cut_off_two,
    "split": faults.heal_split,
    "broadcasts": broadcasts.broadcast,
}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    part = parser.add_mutually_exclusive_group()
    part.add_argument("--stop", action="store_true", help="pause members with SIGSTOP")
    part.add_argument("--idle", action="store_true", help="measure the cost of idle members")
    part.add_argument("--netns", action="store_true", help="inject network faults (needs root)")
    part.add_argument(
        "--compare",
        nargs="*",
        choices=COMPARISONS,
        metavar="CASE",
        help="compare these cases of the whole job (default all)",
    )
    part.add_argument("--sim", action="store_true", help="run simulated clusters")
    part.add_argument("--draw", metavar="JSON", help="plot the samples from --sim --json")
    parser.add_argument(
        "--profile",
        default=None,
        help=f"comma-separated profiles to measure (default lan,{GO}; --sim: lan,fast,memberlist)",
    )
    parser.add_argument("--nodes", type=int, help=f"members (default {NODES}; --netns {HOSTS})")
    parser.add_argument("--seed", type=int, default=1, help="seed for all random choices")
    parser.add_argument("--kills", type=int, help="number of kills (default 20)")
    parser.add_argument(
        "--times", type=int, help="repeats per fault (default 10; --netns 5; --compare 3)"
    )
    parser.add_argument(
        "--limit", type=float, help="seconds to wait after a fault of --compare (default 300)"
    )
    parser.add_argument(
        "--seconds",
        type=float,
        help="duration of --idle (default 60), or broadcasts (10)",
    )
    parser.add_argument(
        "--case",
        action="append",
        choices=CASES,
        metavar="CASE",
        help="case for --sim (default all)",
    )
    parser.add_argument("--runs", type=int, help="seeds per case of --sim")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all samples to this file")
    parser.add_argument("--svg", type=Path, metavar="FILE", help="output file for --draw")
    return parser.parse_args()


def main() -> None:
    options = parse()
    # Turn SIGTERM into an exception, so that processes and namespaces are cleaned up.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if options.draw:
        assert options.svg, "--draw needs --svg"
        draw_file(Path(options.draw), options.svg)
        return
    try:
        if options.sim:
            simulate(options)
        elif options.compare is not None:
            compare(options)
        elif options.netns:
            in_namespaces(options)
        else:
            on_loopback(options)
    except NoProfileError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
    except RuntimeError as error:
        harness.finish()
        sys.exit(f"stopped: {error}")


def simulate(options: argparse.Namespace) -> None:
    profiles = split_profiles(options.profile or "lan,fast,memberlist")
    cases = options.case or list(CASES)
    parameters = {"profiles": ",".join(profiles), "seed": options.seed, "runs": options.runs}
    harness.describe_run("Failure detection, simulated (times are virtual)", parameters)
    print("Times: mean/p50/p99. False deaths: healthy members declared failed, counted at")
    print("each observer; in brackets, only those by healthy observers.")
    runs = 1 if options.quick and not options.runs else options.runs
    found = {}
    for name in cases:
        found[name] = running.run_case(name, profiles, runs, options.nodes, options.seed)
        running.print_case(name, found[name])
        if options.json:
            running.write_json(options.json, found, parameters)
    harness.finish()


def on_loopback(options: argparse.Namespace) -> None:
    n = options.nodes or (8 if options.quick else NODES)
    times = options.times or (1 if options.quick else 10)
    seconds = options.seconds or (5.0 if options.quick else 60.0)
    count = options.kills or (2 if options.quick else 20)
    found: dict[str, Any] = {}
    parameters = {"nodes": n, "seed": options.seed}
    harness.describe_run("Failure detection: one process per member, on loopback", parameters)
    with clusters(options, n) as arenas:
        if options.stop:
            lengths = (1.0,) if options.quick else stops.STOPS
            found["stops"] = stops.stop_all(arenas, times, lengths)
            stops.report_stops(found["stops"])
        elif options.idle:
            settle = 3.0 if options.quick else idle.SETTLE_SECONDS
            measures = idle.rest(arenas, seconds, settle)
            found["rest"] = [attrs.asdict(measure) for measure in measures]
            idle.report_rest(n, measures)
        else:
            deaths = kills.kill_all(arenas, count)
            found["kills"] = {name: attrs.asdict(each) for name, each in deaths.items()}
            kills.report_kills(n, deaths, arenas)
    finish(options, found)


def in_namespaces(options: argparse.Namespace) -> None:
    try:
        check_namespaces()
    except NoNamespacesError as error:
        print(f"--netns is skipped: {error}")
        return
    n = options.nodes or (4 if options.quick else HOSTS)
    times = options.times or (1 if options.quick else 5)
    parameters = {"hosts": n, "times": times, "seed": options.seed}
    harness.describe_run("Failure detection: hosts in network namespaces", parameters)
    with Network(n) as network, clusters(options, n, network.hosts) as arenas:
        all_cuts = cuts.Cuts(network, arenas)
        try:
            all_cuts.rest(3.0 if options.quick else 60.0)
            all_cuts.blackout(times, everybody=False)
            all_cuts.blackout(times, everybody=True)
            all_cuts.gone(min(times, n))
        finally:
            cuts.report_cuts(all_cuts.rows, n)
    finish(options, {"cuts": all_cuts.rows, "samples": all_cuts.samples})


def compare(options: argparse.Namespace) -> None:
    with contenders(options) as available:
        plan = Plan(
            sides=available,
            rng=random.Random(options.seed),
            runs=options.times or (1 if options.quick else 3),
            members=options.nodes or (4 if options.quick else NODES),
            hosts=options.nodes or (2 if options.quick else HOSTS),
            settle_seconds=0.0 if options.quick else 10.0,
            split_seconds=0.0 if options.quick else 60.0,
            broadcast_seconds=options.seconds or (1.0 if options.quick else 10.0),
            limit=options.limit or (20.0 if options.quick else 300.0),
        )
        parameters = {"runs": plan.runs, "limit": plan.limit, "seed": options.seed}
        harness.describe_run("Membership and messages: one process per member", parameters)
        results = Results([side.name for side in available], plan.limit)
        try:
            for case in options.compare or COMPARISONS:
                try:
                    COMPARISONS[case](plan, results)
                except NoNamespacesError as error:
                    print(f"{case} is skipped: {error}")
        finally:
            results.report()
    finish(options, {"limit": plan.limit, "samples": results.samples})


@contextmanager
def clusters(
    options: argparse.Namespace, n: int, hosts: Sequence[Host] = ()
) -> Iterator[list[Arena]]:
    """Start a converged cluster for each contender, and kill all of them on exit."""
    with (
        contenders(options) as available,
        open_arenas(available, n, options.seed, hosts) as arenas,
    ):
        yield arenas


@contextmanager
def contenders(options: argparse.Namespace) -> Iterator[list[Side]]:
    """Yield the contenders of ``--profile``, and remove the Go program on exit."""
    with tempfile.TemporaryDirectory(prefix="bench-detection-") as folder:
        yield list(sides(options.profile or f"lan,{GO}", Path(folder)))


def sides(text: str, folder: Path) -> Iterator[Side]:
    """Yield the contenders. If memberlist cannot be built, print the reason and skip it."""
    names = [name.strip() for name in text.split(",")]
    for profile in split_profiles(",".join(name for name in names if name != GO)):
        yield ours(profile)
    if GO in names:
        try:
            yield memberlist(build_memberlist(folder))
        except NoPeerError as error:
            print(error)


def finish(options: argparse.Namespace, found: dict[str, Any]) -> None:
    """Print the load again, and write the results if ``--json`` was given."""
    harness.finish()
    if options.json:
        options.json.write_text(json.dumps(found, indent=1, default=str) + "\n")


if __name__ == "__main__":
    main()
