"""The engine's work for one claim does not grow with its table.

It is counted in lines of Python, so a walk inside ``sorted`` or ``list`` would go unnoticed. Each
member has a host of its own, because a verdict does visit the workers of the accuser's host.
"""

import sys

import pytest

from tests.engine.bench import Bench, alive
from tests.engine.detecting import accuse
from trio_gossip.codec.messages import Dead

CLAIMS = {
    "join": lambda name: alive(f"new-{name}"),
    "refutation": lambda name: alive(name, 2),
    "suspicion": lambda name: accuse(name, "n0"),
    "verdict": lambda name: Dead(1, name, "n0"),
    "leave": lambda name: Dead(1, name, name),
}


def lines_for(make_claim, size):
    """Return the lines that five claims execute in a table of some size."""
    bench = Bench()
    names = [f"n{number}" for number in range(size)]
    for first in range(0, size, 20):
        bench.receive("n0", *map(alive, names[first : first + 20]))
    claims = [make_claim(name) for name in names[1:6]]
    digest = bench.engine._context.table.tally.digest
    lines = 0

    def count_line(_frame, _event, _argument):
        nonlocal lines
        lines += 1
        return count_line

    tracer = sys.gettrace()
    sys.settrace(count_line)
    try:
        bench.receive("n0", *claims)
    finally:
        sys.settrace(tracer)
    has_changed = bench.engine._context.table.tally.digest != digest
    assert has_changed or bench.count("member_suspected") == len(claims)
    return lines


@pytest.mark.long
@pytest.mark.parametrize("claim", CLAIMS)
def test_a_claim_costs_no_more_in_a_large_table(claim):
    """A walk of the table triples the lines. Cold caches of names and addresses add up to 30 %."""
    assert lines_for(CLAIMS[claim], 600) <= 1.5 * lines_for(CLAIMS[claim], 60)
