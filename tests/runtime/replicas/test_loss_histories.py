"""Random stops, in which each lost write is reported, and nothing that was not at risk."""

import random

import pytest

from tests.runtime.replicas.losses import check
from tests.runtime.replicas.stops import DRAINS, Stop, Stops
from trio_gossip._runtime.replicas.hand_over import ReplicaHandOver
from trio_gossip._runtime.replicas.peers import Peers

FATES = "stays", "stops together", "stops later", "leaves as the heir", "is killed"
COMPANIES = [[], *([fate] for fate in FATES), ["any", "any"]]
SEEDS = len(DRAINS) * len(COMPANIES)
"""The two lengths have no common factor, so these seeds play each way to stop in each company."""


def draw_stop(rng, how, at):
    return Stop(
        how,
        at,
        hangs=rng.random() < 0.8,
        cut_after=rng.choice([1, 5, 7]),
        has_rejoined=rng.random() < 0.25,
    )


def draw_peer(rng, fate):
    match fate:
        case "stays":
            return None
        case "stops together":
            return draw_stop(rng, rng.choice(DRAINS), 0)
        case "stops later":
            return draw_stop(rng, rng.choice(DRAINS), rng.uniform(0, 9))
        case "leaves as the heir":
            return Stop("sigterm", rng.uniform(4.2, 5.5), hangs=False)
        case _:
            return Stop("kill", rng.uniform(4, 9))


def play_history(seed):
    """Stop one holder, beside up to two others."""
    rng = random.Random(f"stops {seed}")
    stops = [draw_stop(rng, DRAINS[seed % len(DRAINS)], 0)]
    fates = COMPANIES[seed % len(COMPANIES)]
    stops += [draw_peer(rng, rng.choice(FATES) if fate == "any" else fate) for fate in fates]
    return Stops(seed, stops, save=rng.random() < 0.6).play()


@pytest.mark.history(SEEDS, quick=0)
def test_each_lost_write_is_reported_and_no_report_is_false(gossip_seed):
    history = play_history(gossip_seed)
    assert history.accounts[0].answered
    check(history.accounts, history.saved)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "result", "failure"),
    [
        pytest.param(ReplicaHandOver, "_describe_risk", None, "lost without", id="never warns"),
        pytest.param(Peers, "is_still_alive", True, "lost without", id="trusts a gone heir"),
        pytest.param(Peers, "is_still_alive", False, "without a risk", id="trusts no heir"),
        pytest.param(
            ReplicaHandOver,
            "_describe_risk",
            "replica 'words' may lose the changes that only this member has",
            "without a risk",
            id="warns at every cut",
        ),
    ],
)
def test_the_histories_find_a_planted_bug(monkeypatch, owner, method, result, failure):
    def check_all():
        for seed in range(SEEDS):
            history = play_history(seed)
            check(history.accounts, history.saved)

    monkeypatch.setattr(owner, method, lambda *_: result)
    with pytest.raises(AssertionError, match=failure):
        check_all()
