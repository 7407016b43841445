"""Worker processes of several libraries, which take turns so that their CPU time is comparable."""

from __future__ import annotations

import argparse
import importlib.util
import statistics
import sys
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from common import harness
from common.brokers import find_missing, start_broker
from common.harness import spread
from common.processes import Children, module_command

GRPC_KINDS = ("grpc+tls", "grpc")
"""The contenders for calls. The targets refer to the first."""

ON_TRIO = " on trio"
"""The end of the label of a contender whose workers are trio programs."""


class Contender:
    """The workers of one library, and its server if it has one.

    Attributes:
        lost: Number of deliveries that were due and did not happen.
    """

    MODULE: str
    """The module that each worker runs. A subclass names it, and adds its commands."""

    def __init__(self, stack, kind, checkout, topics, server_arguments=()):
        """Start a worker for each list of ``topics``, subscribed to those."""
        self.lost = 0
        self._topics = topics
        self._pids = []
        address = None
        if kind == "redis":
            server, address = start_broker(kind, stack, *server_arguments)
            self._pids.append(server.pid)
        self._children = stack.enter_context(Children())
        command = module_command(self.MODULE, kind, str(checkout))
        names = [f"worker-{at}" for at in range(len(topics))]
        self._workers = []
        for name in names:
            self._workers.append(worker := self._children.start(name, command))
            self._pids.append(worker.process.pid)
            opened = self._children.request(worker, "open", name=name, address=address)
            address = address or opened["result"]
        self._command = command
        self._address = address
        self._request_each("prepare", [{"names": names, "topics": each} for each in topics])

    def _request_each(self, do, arguments):
        for worker, values in zip(self._workers, arguments, strict=True):
            worker.send_command(do, **values)
        lines = self._children.collect(lambda _, line: line["done"] == do, len(arguments), 300)
        return [line["result"] for _, line in lines]

    def cpu_seconds(self):
        """Read the CPU clocks of all processes, whose ids Linux derives from the process ids."""
        return sum(time.clock_gettime((~pid << 3) | 2) for pid in self._pids)

    def wake_ups(self):
        """Count voluntary context switches by thread, since a thread's count ends with it."""
        counts = Counter()
        for pid in self._pids:
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with suppress(FileNotFoundError, ProcessLookupError):
                    status = (thread / "status").read_text()
                    _, _, rest = status.partition("\nvoluntary_ctxt_switches:")
                    counts[thread.name] = int(rest.split()[0])
        return counts


def parse_source(text):
    """Return the label and the checkout of a ``--source`` option."""
    label, _, checkout = text.partition("=")
    if not label or not checkout or not Path(checkout, "trio_gossip", "__init__.py").is_file():
        raise argparse.ArgumentTypeError(f"{text!r} is not LABEL=CHECKOUT of trio-gossip")
    return label, Path(checkout).resolve()


@contextmanager
def open_contenders(options, peer, topics, start):
    """Yield the contenders by label, with the peer first if it is installed."""
    wanted = {}
    if "asyncio" in options.loops:
        wanted |= {label: ("ours", checkout) for label, checkout in options.source}
    if "trio" in options.loops:
        wanted |= {label + ON_TRIO: ("trio", checkout) for label, checkout in options.source}
    missing = find_missing(peer)
    if peer == "grpc" and importlib.util.find_spec("grpc") is None:
        missing = "grpcio is not installed (pip install --group bench)"
    if missing:
        print(f"\n{peer} is left out: {missing}")
    elif peer:
        kinds = GRPC_KINDS if peer == "grpc" else [peer]
        wanted = {kind: (kind, harness.ROOT) for kind in kinds} | wanted
    with ExitStack() as stack:
        contenders = {label: start(stack, *each, topics) for label, each in wanted.items()}
        time.sleep(options.settle)
        yield contenders
    for label, each in contenders.items():
        if each.lost:
            options.status = 1
            print(f"{label} LOST {each.lost} deliveries, so its figures are not valid")


def compare(title, options, contenders, play, targets):
    """Measure and print ``play(contender, round)``, which returns its units of work and delays."""
    cpu = defaultdict(list)
    wakes = defaultdict(list)
    delays = defaultdict(list)
    loads = []
    for number in range(options.rounds + 1):
        for label in reversed(contenders) if number % 2 else contenders:
            contender = contenders[label]
            woken = contender.wake_ups()
            spent = contender.cpu_seconds()
            units, observed = play(contender, number)
            spent = contender.cpu_seconds() - spent
            woken = contender.wake_ups() - woken
            if number and units:  # round 0 is the warm-up
                cpu[label].append(1000 * spent / units)
                wakes[label].append(woken.total() / units)
                delays[label] += observed
            elif number:
                raise SystemExit(f"{title}: {label} has delivered nothing")
        loads.append(harness.load_average())
    print(f"\n{title}; load {spread(loads, 1)}")
    for label in contenders:
        line = f"  {label:20} CPU {spread(cpu[label], 3):>26} ms"
        line += f"  wake-ups {statistics.median(wakes[label]):6.1f}"
        if delays[label]:
            line += f"  median delay {1000 * statistics.median(delays[label]):.2f} ms"
        print(line)
    labels = list(contenders)
    first_source, _ = options.source[0]
    firsts = [label for label in (first_source, first_source + ON_TRIO) if label in labels]
    further_peers = [label for label in labels if label in GRPC_KINDS]
    for base in dict.fromkeys([labels[0], *further_peers, *firsts]):
        is_peer = base not in firsts
        has_target = is_peer and base == labels[0]
        for label in labels[labels.index(base) + 1 :]:
            is_on_trio = label.endswith(ON_TRIO)
            if not is_peer and is_on_trio != base.endswith(ON_TRIO):
                continue
            ratios = [a / b for a, b in zip(cpu[label], cpu[base], strict=True)]
            line = f"  {f'CPU {label} / {base}':34} {spread(ratios, 2)}"
            target = targets.get(title + ON_TRIO if is_on_trio else title)
            if has_target and target is not None and label not in GRPC_KINDS:
                verdict = harness.Measure(title, "", ratios, target).verdict
                line += f"  at most {target:.2f}: {verdict}"
            print(line)
    sys.stdout.flush()
