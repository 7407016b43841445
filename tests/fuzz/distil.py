"""Corpus minimization: add a few small fuzzer inputs that contribute the most new coverage.

Usage::

    python -m tests.fuzz.distil [--target NAME] [--keep 8]

Candidates are the inputs under 1 KB in ``build/fuzz/TARGET/found``. Selection is greedy: each round
picks the input that covers the most line transitions in the library that no earlier input covered.
"""

import argparse
import hashlib
import sys

from tests.fuzz.run import WORK
from tests.fuzz.seeds import seeds_of
from tests.fuzz.targets import CORPUS, TARGETS

BYTES_MAX = 1024
CANDIDATES_MAX = 1500
"""Number of inputs to consider, smallest first. Tracing all of them would be too slow."""


class Tracer:
    """A trace function that records line transitions inside the library."""

    def __init__(self):
        self.steps = set()

    def __call__(self, frame, event, _):
        if "trio_gossip" not in frame.f_code.co_filename:
            return None
        last = frame.f_lineno
        name = frame.f_code.co_filename

        def local(frame, event, _):
            nonlocal last
            self.steps.add((name, last, frame.f_lineno if event == "line" else -frame.f_lineno))
            last = frame.f_lineno
            return local

        return local


def steps_of(target, data):
    """Return the line transitions that an input covers."""
    tracer = Tracer()
    before = sys.gettrace()  # may be a coverage tracer
    sys.settrace(tracer)
    try:
        TARGETS[target](data)
    finally:
        sys.settrace(before)
    return tracer.steps


def distil(target, keep):
    """Return the inputs that are worth keeping, best first."""
    known = set()
    for data in seeds_of(target).values():
        known |= steps_of(target, data)
    found = sorted((WORK / target / "found").glob("*"), key=lambda path: path.stat().st_size)
    inputs = [
        path.read_bytes() for path in found[:CANDIDATES_MAX] if path.stat().st_size <= BYTES_MAX
    ]
    fresh = [(data, steps_of(target, data)) for data in inputs]
    taken = []
    while len(taken) < keep and fresh:
        data, steps = max(fresh, key=lambda each: (len(each[1] - known), -len(each[0])))
        if not steps - known:
            break
        taken.append(data)
        known |= steps
    return taken


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--target", choices=TARGETS, action="append")
    parser.add_argument("--keep", type=int, default=8, help="inputs for each target")
    options = parser.parse_args()
    for target in options.target or TARGETS:
        folder = CORPUS / target
        for data in distil(target, options.keep):
            name = f"found_{hashlib.sha256(data).hexdigest()[:10]}"
            (folder / name).write_bytes(data)
            print(f"{target}: {name}, {len(data)} bytes")


if __name__ == "__main__":
    main()
