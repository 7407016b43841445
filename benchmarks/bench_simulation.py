"""Measure the simulator's speed and memory on one core.

Each cluster starts converged and stays idle. Each size runs in its own
process, so that its memory is measured separately.

Tables:
  - Speed: Virtual seconds per second of CPU time, and the same multiplied by
    the number of members. Every packet goes through the codec, and every step
    into the digest. "by reference" passes messages without encoding them. With
    "memberlist's rules", members have no lifelines and probe once per second.
  - Peak memory of the process, and the time to build a converged cluster.
  - Virtual time from a crash until all members know. It is the same on every
    machine for the same options, and confirms that the cluster really works.

--quick runs only 100 and 1,000 members. "--rounds 3" includes 5,000 members,
with fewer samples than the default.
"""

from __future__ import annotations

import argparse
import gc
import json
import resource
import subprocess
import sys
import time

from common import harness
from common.harness import Measure, print_measures

from tests.by_reference import ByReferenceCodec
from trio_gossip.testing import Simulation

RULES = "memberlist's rules"
"""Variant without lifelines and with one probe per second, for which the targets were set."""

REFERENCE = "by reference"
"""Variant that passes messages as objects, without a codec."""

SIZES = (
    # members, variant, virtual seconds per round, target as a multiple of real time
    (100, "", 30.0, 200.0),
    (1000, "", 10.0, 8.0),
    (100, RULES, 30.0, 200.0),
    (1000, RULES, 10.0, 8.0),
    (1000, REFERENCE, 10.0, None),
    (5000, REFERENCE, 2.0, None),
)
MEMORY_AIM_MB = 4096.0
WARM_UP_SECONDS = 2.0
CRASH_SECONDS = 30.0


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--rounds", type=int, default=None, help="samples per measurement")
    parser.add_argument("--one", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.one:
        print(json.dumps(run_one(json.loads(options.one))))
        return
    rounds = options.rounds or (2 if options.quick else 9)
    sizes = SIZES[:2] if options.quick else SIZES
    harness.describe_run("Simulator, idle clusters on one core", {"rounds": rounds})
    speed = []
    memory = []
    build = []
    crash = []
    for nodes, how, seconds, aim in sizes:
        what = f"{nodes} nodes" + (f", {how}" if how else "")
        harness.print_note(what)
        found = in_a_process(nodes, how, seconds, rounds)
        speed.append(Measure(what, "x real time", found["speed"], aim, at_least=True))
        speed.append(Measure(f"{what}: node-seconds", "1/s", [x * nodes for x in found["speed"]]))
        limit = MEMORY_AIM_MB if nodes == 5000 else None
        memory.append(Measure(what, "MB", [found["megabytes"]], limit))
        build.append(Measure(what, "s", [found["build"]]))
        if found["crash"]:
            crash.append(Measure(what, "s", [found["crash"]]))
    print_measures("Speed (CPU time)", speed)
    print_measures("Peak memory of the process", memory)
    print_measures("Building the cluster", build)
    print_measures("Virtual time from a crash until all members know", crash)
    harness.finish()


def in_a_process(nodes: int, how: str, seconds: float, rounds: int) -> dict:
    task = json.dumps([nodes, how, seconds, rounds])
    command = [sys.executable, __file__, "--one", task]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    return json.loads(done.stdout)


def run_one(task: list) -> dict:
    nodes, how, seconds, rounds = task
    began = time.process_time()
    simulation = Simulation(1, codec=ByReferenceCodec() if how == REFERENCE else None)
    settings = {"detector": "memberlist"} if how == RULES else {}
    simulation.start_converged([f"n{number:05}" for number in range(nodes)], **settings)
    build = time.process_time() - began
    simulation.run(WARM_UP_SECONDS)
    gc.collect()
    gc.freeze()  # the collector need not traverse objects that live for the whole run
    speed = []
    for _ in range(rounds):
        began = time.process_time()
        simulation.run(seconds)
        speed.append(seconds / (time.process_time() - began))
    assert simulation.agree()
    crash = None
    if nodes <= 1000:
        simulation.crash("n00003")
        crashed = simulation.now
        while not simulation.agree() and simulation.now < crashed + CRASH_SECONDS:
            simulation.run(0.1)
        assert simulation.agree()
        crash = simulation.now - crashed
    return {
        "speed": speed,
        "build": build,
        "crash": crash,
        "megabytes": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }


if __name__ == "__main__":
    main()
