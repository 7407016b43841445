"""Plans that a test chooses, so that it does not depend on what a seed happens to draw."""

import pytest

from trio_gossip.testing.kit.random_faults import aiming, block
from trio_gossip.testing.kit.random_faults.plans import Plan, Relation


def plan(kind, *, seconds=1.0, on_top=False, size=0.5, victims=1, lateness=0.5, delay=0.0):
    """Return the fields of a plan, for ``script``."""
    relation = Relation.ON_TOP if on_top else Relation.AFTER
    return kind, relation, seconds, size, victims, lateness, delay


def script(monkeypatch: pytest.MonkeyPatch, *plans, at=None):
    """Give every block these faults and no others.

    ``at`` has a word for each fault, which strikes at the first line with that word. With None, it
    strikes at no line.
    """
    words = at or [None] * len(plans)

    def takes(aim, shape, _routine):
        word = words[aim._seed]
        return word is not None and word in f"{shape.template} {shape.name}"

    drawn = [Plan(index + 1, *fields, seed=index) for index, fields in enumerate(plans)]
    monkeypatch.setattr(block, "draw_plans", lambda *_: drawn)
    monkeypatch.setattr(aiming.Aim, "takes", takes)
