"""Scenarios for clusters on memberlist's wire: the same, without what it has no messages for."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.config.settings import ON_MEMBERLIST
from trio_gossip.testing.scenarios.kinds import hostile, keys, refused, replicas, work
from trio_gossip.testing.scenarios.scenario import AUTOMATIC

if TYPE_CHECKING:
    from trio_gossip.testing.scenarios.scenario import Scenario

_THEMES: Final = (
    *(hostile.EVIDENCE, hostile.PACKETS, hostile.CLAIMS, keys.ROTATIONS),
    *(refused.STREAMS, refused.COUNTED, refused.SCHEMES, work.STATE, work.LETTERS),
    replicas.HAZARDS,
)

WITHOUT: Final = frozenset(
    {kind.name for theme in _THEMES for kind in theme.kinds}
    | {"truncation"}  # a message does not say how long it is
    | {"half-said"}  # the end of a stream is its answer, also that of a process
    | {"restart-high"}  # there are no further incarnations
    | {"move", "alias"}  # a name stays at its address until it is forgotten, or has said goodbye
)
"""Kinds of steps that are left out."""

_SETTINGS: Final = frozenset({*ON_MEMBERLIST, "exchange", "broadcasts_in_order"})


def on_memberlist(scenario: Scenario) -> Scenario:
    """The same members, faults and work on that wire."""
    kept = {name: value for name, value in scenario.config.items() if name not in _SETTINGS}
    return attrs.evolve(
        scenario,
        config={**kept, "wire": "memberlist"},
        sealed=False,
        calm=AUTOMATIC,
        steps=tuple(step for step in scenario.steps if step.kind not in WITHOUT),
    )
