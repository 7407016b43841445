"""Measure cluster.replicate: loading beside plain TCP, and deltas beside a topic.

Each contender has two asyncio processes, in two network namespaces. A relay
between them delays packets and limits their rate. This needs root, iproute2
and /dev/net/tun. The members encrypt and use profile="wan"; plain TCP does not
encrypt. Each round has a new link and new processes, and contenders take turns.

  far, slow: A member that has joined calls replicate, and loads random bytes
             over a round trip of 150 ms, at 100 or 1 Mbit/s. Plain TCP
             connects, and fetches as many bytes in one response.
  deltas:    One member publishes payloads of 100 bytes, and the other counts
             them: in its merge, or as a subscriber. The link adds no delay,
             and its rate is not reached.
"""

from __future__ import annotations

import argparse

from common.harness import describe_run, finish, format_cell
from common.namespaces import run_if_supported
from far.link import check_link, open_link
from far.process import OURS, SMALL_BYTES, TCP, TRANSFER_SECONDS

QUICK = {"rounds": 1, "megabytes": 0.1, "deltas": 1000, "only": ["far", "deltas"]}
MEGABITS = {"far": 100, "slow": 1}
PARTS = [*MEGABITS, "deltas"]
DELTA_TURNS = 3


def time_command(link, client, command, size):
    """Have a client fetch ``size`` bytes, and return the seconds that it took."""
    (line,) = link.children.request_all([client], command, size=size, timeout=TRANSFER_SECONDS)
    if line["result"] != size:
        raise RuntimeError(f"{command} delivered {line['result']} of {size} bytes")
    return line["seconds"]


def measure_loading(megabits, size):
    """Return the seconds that a replica and plain TCP need for ``size`` bytes."""
    with open_link(0.15, megabits) as link:
        tcp_seconds = time_command(link, link.start(TCP).client, "join", size)
        server, client = link.start(OURS)
        link.children.request(server, "hold_replica", size=size)
        link.children.request(client, "join", size=0)
        return time_command(link, client, "load_replica", size), tcp_seconds


def measure_deltas(count):
    """Yield the payloads per second of a replica and of a topic, once for each turn."""
    with open_link(0, 10_000) as link:
        server, client = link.start(OURS)
        link.children.request(client, "join", size=0)
        link.children.request(server, "replicate_deltas")
        link.children.request(client, "replicate_deltas")
        link.children.request(client, "connect")
        for _ in range(DELTA_TURNS):
            replica_seconds = time_command(link, client, "receive_deltas", count * SMALL_BYTES)
            topic_seconds = time_command(link, client, "receive_messages", count * SMALL_BYTES)
            yield count / replica_seconds, count / topic_seconds


def print_row(title, pairs):
    ours, theirs = zip(*pairs, strict=True)
    ratios = [our_figure / their_figure for our_figure, their_figure in pairs]
    print(f"| {title} | {format_cell(ours)} | {format_cell(theirs)} | {format_cell(ratios)} |")


def compare(options):
    describe_run("Replicas", vars(options))
    print("\n| | Replica | Compared with | Ratio |\n|---|---|---|---|")
    rounds = range(options.rounds)
    size = round(options.megabytes * 10**6)
    for part, megabits in MEGABITS.items():
        if part in options.only:
            title = f"Loading {options.megabytes:g} MB at {megabits} Mbit/s, beside plain TCP (s)"
            print_row(title, [measure_loading(megabits, size) for _ in rounds])
    if "deltas" in options.only:
        pairs = [pair for _ in rounds for pair in measure_deltas(options.deltas)]
        print_row("Deltas per second, beside a topic", pairs)
    finish()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="parts to run")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each part (3)")
    parser.add_argument("--megabytes", type=float, default=5, help="MB of the state (5)")
    parser.add_argument("--deltas", type=int, default=50_000, help="payloads of a turn (50000)")
    run_if_supported(parser, QUICK, check_link, compare)


if __name__ == "__main__":
    main()
