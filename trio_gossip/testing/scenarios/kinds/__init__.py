"""The registry of all kinds of steps. Each module of this package implements a group of them."""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from trio_gossip.testing.scenarios.kinds import (
    hostile,
    keys,
    links,
    processes,
    refused,
    replicas,
    work,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from trio_gossip.testing.scenarios.kind import StepKind

# Do not reorder: the scenario that a seed generates depends on this order.
_THEMES: Final = (
    *(links.PACKETS, links.CUTS, processes.LIFECYCLE, processes.CLOCKS, processes.OUTAGES),
    *(hostile.EVIDENCE, links.STREAMS, hostile.PACKETS, hostile.CLAIMS, work.WORK),
    *(keys.ROTATIONS, refused.STREAMS, refused.COUNTED, refused.ATTACKS),
    *(work.FAILING, work.STATE, work.LARGE_BROADCASTS, replicas.HAZARDS),
)

KINDS: Final[Mapping[str, StepKind]] = MappingProxyType(
    {kind.name: kind for theme in _THEMES for kind in theme.kinds}
)
"""All kinds of steps, by name."""

GENTLE: Final = tuple(name for name, kind in KINDS.items() if kind.is_mild)
"""Names of the mild kinds, which must not cause any false positive."""
