"""Adaptation of scenarios to memberlist's wire protocol, by dropping what it cannot express."""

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
    *(refused.STREAMS, refused.COUNTED, refused.ATTACKS, work.STATE, work.LARGE_BROADCASTS),
    replicas.HAZARDS,
)

WITHOUT: Final = frozenset(
    {kind.name for theme in _THEMES for kind in theme.kinds}
    | {"truncation"}  # messages carry no length
    | {"half-said"}  # closing a stream is the only ack, and a crash closes it too
    | {"restart-high"}  # incarnations are limited to 32 bits
    | {"move", "alias"}  # a name is bound to its address until it is reaped or leaves
)
"""The kinds of steps that are dropped."""

_SETTINGS: Final = frozenset({*ON_MEMBERLIST, "exchange", "broadcasts_in_order"})


def on_memberlist(scenario: Scenario) -> Scenario:
    """Return a scenario with the same members, faults and workload on memberlist's protocol."""
    kept = {name: value for name, value in scenario.config.items() if name not in _SETTINGS}
    return attrs.evolve(
        scenario,
        config={**kept, "wire": "memberlist"},
        sealed=False,
        calm=AUTOMATIC,
        steps=tuple(step for step in scenario.steps if step.kind not in WITHOUT),
    )
