"""Random histories of first reads. ``first_reads`` lists the promises."""

import math

import pytest

from tests.runtime.finding.first_reads import play
from tests.runtime.finding.starts import NAME, OLD, A, B, Kind, Loss, Scene, Start, Trouble

FIRST = Start("first", Kind.WORKER, A, (OLD, A, B), 0.0)
SECOND = Start("second", Kind.WORKER, B, (OLD, A, B), 0.0)
BY_NAME = Start("by-name", Kind.AGENT, A, (NAME,), 0.0)
EARLY_SCRIPT = Start("script", Kind.SCRIPT, A, (), 0.0)
LATE_SCRIPT = Start("script", Kind.SCRIPT, A, (), 1.0)
VISITOR = Start("visitor", Kind.WORKER, B, (A,), 1.0)
WRITER = Start("writer", Kind.WORKER, A, (OLD, A, B), 0.0, writes_early=True)


@pytest.mark.history(60, quick=0)
def test_first_reads_keep_their_promises(gossip_seed):
    history = play(gossip_seed)
    assert not history.broken_promises(), history.scene


@pytest.mark.long
def test_founders_that_write_early_do_not_wait_for_each_other():
    starts = tuple(Start(host, Kind.WORKER, host, (A, B), 0, writes_early=True) for host in (A, B))
    history = play(0, Scene(starts, has_holder=False, quorum=(A, B), latency=0.05))
    assert not history.broken_promises()


@pytest.mark.parametrize(
    ("starts", "trouble", "seconds", "loss"),
    [
        ((FIRST, SECOND), Trouble.PAUSE, 8, None),
        ((FIRST, SECOND), Trouble.FIREWALL, 15, Loss.HIDDEN),
        ((WRITER, SECOND), Trouble.PAUSE, 8, Loss.WROTE_EARLY),
        ((WRITER, SECOND), Trouble.NONE, 0, None),
        ((WRITER,), Trouble.PAUSE, 8, None),
        ((FIRST, LATE_SCRIPT), Trouble.PAUSE, 8, None),
        ((EARLY_SCRIPT, FIRST), Trouble.PAUSE, 8, Loss.CAME_FIRST),
        ((EARLY_SCRIPT, FIRST), Trouble.NONE, 0, None),
        ((BY_NAME, LATE_SCRIPT), Trouble.DNS_DOWN, 70, None),
        ((BY_NAME, VISITOR), Trouble.DNS_DOWN, 70, Loss.VISITOR),
    ],
)
def test_only_a_listed_case_exempts_the_last_process(starts, trouble, seconds, loss):
    scene = Scene(starts, trouble=trouble, seconds=seconds)
    assert scene.find_loss(starts[-1], began=0.0, witnesses=[]) is loss


def test_a_quorum_leaves_no_exemption_for_odd_seeds():
    scene = Scene((EARLY_SCRIPT,), quorum=(OLD,))
    assert scene.find_loss(EARLY_SCRIPT, began=math.inf, witnesses=[]) is None
