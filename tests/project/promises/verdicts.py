"""How a history of a recipe fails, and the search by which its control shows that it can."""

import pytest

from trio_gossip.testing import GossipNetwork

CONTROL_SEEDS = 30
"""Number of seeds that a control tries at most. It stops at the first that breaks the promise."""


class BrokenPromiseError(AssertionError):
    """A ledger has recorded something that the manual rules out."""


def check_never(what, cases):
    """Fail if the ledger has any case of ``what``."""
    if cases:
        raise BrokenPromiseError(f"{what}: {len(cases)} in all, first {cases[:3]}")


def check_most(what, count, total):
    """Fail if too little has worked, because a recipe that refuses everything breaks no promise."""
    assert count > total / 2, f"only {count} of {total} {what}"


def find_broken_promise(what, play, *args):
    """Run ``play(network, *args)`` with one seed after another, until its ledger has ``what``.

    Any error that does not come from the ledger fails the control.
    """
    for seed in range(CONTROL_SEEDS):
        network = GossipNetwork(seed)
        try:
            network.run(play, network, *args)
        except BrokenPromiseError as error:
            if str(error).startswith(what):
                return
    pytest.fail(f"without the safeguard, none of {CONTROL_SEEDS} seeds gave: {what}")
