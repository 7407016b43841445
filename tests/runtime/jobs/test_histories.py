"""Random histories: no job has two runners, tokens grow, and no period runs twice."""

from itertools import pairwise

import pytest

from tests.runtime.jobs.histories import PERIOD, play
from tests.runtime.jobs.verdicts import Verdict

pytestmark = pytest.mark.long

PLANNED = ["start", "planned", "planned-majority", "planned-sticky"]
FAULTY = ["planned-lossy", "kills", "kills-majority-sticky", "cuts-majority", "hiccups"]


@pytest.mark.history(1)
@pytest.mark.parametrize("kind", PLANNED + FAULTY)
def test_no_job_has_two_runners_and_no_period_runs_twice(kind, gossip_seed):
    ledger = play(kind, gossip_seed, steps=3)
    assert (sum(ledger.overlaps), ledger.falling, ledger.misplaced) == (0, 0, 0)
    steps = {after - before for before, after in pairwise(ledger.periods)}
    assert (min(steps), ledger.period_overlaps) == (PERIOD, 0)
    verdict = Verdict(ledger.jobs)
    verdict.check()
    if kind in PLANNED:
        assert verdict.reports == []
        assert max(ledger.gaps, default=0) < 0.02
        assert steps == {PERIOD}, "no period may be skipped"
