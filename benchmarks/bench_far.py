"""Measure a link between regions, compared with plain TCP and grpc.aio.

Each contender has two asyncio processes, in two network namespaces. A relay
between them delays packets and limits their rate. This needs root, iproute2
and /dev/net/tun. The members use keys and profile="wan"; the others do not
encrypt. Each round has a new link and new processes, and contenders take turns.

  Newcomer: A member joins one that has shared keys of 1 kB, and becomes ready.
            The others connect, and fetch as many bytes in one response.
            Received bytes include IP and TCP headers.
  Call:     One response, on an open connection that has carried no bulk data.
  Stream:   Items of 10 kB on that connection. Plain TCP sends one response.
  Topic:    Messages of 10 kB, from the request to publish them until the last.
  Outage:   The link drops everything, for all contenders at once. Each starts
            an operation four times a second. The time runs from the link's
            return until one succeeds. Plain TCP keeps its connection.
            floor_silent is 20 s, so that no member is declared failed.

Install grpc.aio with "pip install --group bench".
"""

from __future__ import annotations

import argparse
import importlib.util
import time
from collections import defaultdict

from common.harness import describe_run, finish, format_cell, print_note
from common.namespaces import run_if_supported
from far.link import check_link, open_link
from far.process import GRPC, OURS, SMALL_BYTES, TCP, TRANSFER_SECONDS

QUICK = {"rounds": 1, "round_trip": 0.02, "megabytes": 1, "state": 1, "outage": 0.5}
SMALL_CALLS = 3

SETTINGS = {OURS: {"floor_silent": 20}}
"""The members must outlast the outage, because a flush does not wait for a failed peer."""


class Round:
    """One round on a link, which appends its figures to ``samples[row][kind]``."""

    def __init__(self, link, kinds, samples):
        self._link = link
        self._children = link.children
        self._pairs = {kind: link.start(kind, **SETTINGS.get(kind, {})) for kind in kinds}
        self._samples = samples

    def measure_newcomer(self, megabytes):
        size = megabytes * 10**6
        row = f"Newcomer fetches {megabytes} MB"
        for kind, pair in self._pairs.items():
            self._children.request(pair.server, "fill", size=size)
            before = self._link.traffic().received_bytes
            seconds = self._transfer(kind, "join", size)
            received = self._link.traffic().received_bytes - before
            self._samples[f"{row} (s)"][kind].append(seconds)
            self._samples[f"{row}: received (MB)"][kind].append(received / 1e6)

    def measure_small_calls(self):
        # A member's calls do not use the state's connection, so the others get a new one too.
        clients = [pair.client for pair in self._pairs.values()]
        self._children.request_all(clients, "connect")
        self._children.request_all(clients, "call", size=SMALL_BYTES)
        for _ in range(SMALL_CALLS):
            for kind in self._pairs:
                seconds = self._transfer(kind, "call", SMALL_BYTES)
                self._samples[f"Call of {SMALL_BYTES} bytes (ms)"][kind].append(1000 * seconds)

    def measure_transfers(self, megabytes):
        for command, kinds in (("call", self._pairs), ("stream", self._pairs), ("topic", [OURS])):
            for kind in kinds:
                seconds = self._transfer(kind, command, megabytes * 10**6)
                self._samples[f"{command.title()} of {megabytes} MB (s)"][kind].append(seconds)

    def measure_outage(self, seconds):
        kinds = {pair.client: kind for kind, pair in self._pairs.items()}
        self._link.cut()
        self._children.request(self._pairs[OURS].server, "start_publishing")
        for client in kinds:
            client.send_command("recover")
        time.sleep(seconds)
        restored_at = time.monotonic()
        self._link.restore()
        responses = self._children.collect(
            lambda who, _: who in kinds, len(kinds), TRANSFER_SECONDS
        )
        for client, line in responses:
            for service, worked_at in line["result"].items():
                if worked_at < restored_at:
                    raise RuntimeError("a member was declared failed: choose a shorter --outage")
                row = f"After an outage of {seconds:g} s, until a {service} works (s)"
                self._samples[row][kinds[client]].append(worked_at - restored_at)

    def _transfer(self, kind, command, size):
        """Have a client fetch ``size`` bytes, and return the seconds that it took."""
        client = self._pairs[kind].client
        (line,) = self._children.request_all([client], command, size=size, timeout=TRANSFER_SECONDS)
        if line["result"] != size:
            raise RuntimeError(f"{kind}: {command} delivered {line['result']} of {size} bytes")
        return line["seconds"]


def print_table(kinds, samples):
    print(f"\n| | {' | '.join(kinds)} |")
    print("|---|" + "---|" * len(kinds))
    for row, figures in samples.items():
        print(f"| {row} | {' | '.join(format_cell(figures[kind]) for kind in kinds)} |")


def compare(options):
    describe_run("A far link", vars(options))
    kinds = [OURS, TCP, GRPC]
    if importlib.util.find_spec("grpc") is None:
        kinds.remove(GRPC)
        print(f"{GRPC} is not installed, and is left out: pip install --group bench")
    samples = defaultdict(lambda: defaultdict(list))
    for number in range(options.rounds):
        print_note(f"round {number + 1} of {options.rounds}")
        first = number % len(kinds)
        with open_link(options.round_trip, options.megabits) as link:
            this_round = Round(link, kinds[first:] + kinds[:first], samples)
            this_round.measure_newcomer(options.state)
            this_round.measure_small_calls()
            this_round.measure_transfers(options.megabytes)
            this_round.measure_outage(options.outage)
    print_table(kinds, samples)
    finish()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for flag, default, text in (
        ("--rounds", 3, "rounds of about a minute"),
        ("--round-trip", 0.15, "seconds of a round trip"),
        ("--megabits", 100.0, "Mbit/s in each direction"),
        ("--megabytes", 10, "MB of the large call, the stream and the topic"),
        ("--state", 4, "MB that the newcomer fetches"),
        ("--outage", 14.0, "seconds of the outage"),
    ):
        parser.add_argument(flag, type=type(default), default=default, help=f"{text} ({default:g})")
    run_if_supported(parser, QUICK, check_link, compare)


if __name__ == "__main__":
    main()
