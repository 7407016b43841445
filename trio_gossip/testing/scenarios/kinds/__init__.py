"""Every kind of step, by theme: the one table of them, and in each file what they do."""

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

    from trio_gossip.testing.scenarios.kind import Kind

# What a seed draws depends on this order.
_THEMES: Final = (
    *(links.PACKETS, links.CUTS, processes.LIVES, processes.CLOCKS, processes.OUTAGES),
    *(hostile.EVIDENCE, links.STREAMS, hostile.PACKETS, hostile.CLAIMS, work.WORK),
    *(keys.ROTATIONS, refused.STREAMS, refused.COUNTED, refused.SCHEMES),
    *(work.VAIN, work.STATE, work.LETTERS, replicas.HAZARDS),
)

KINDS: Final[Mapping[str, Kind]] = MappingProxyType(
    {kind.name: kind for theme in _THEMES for kind in theme.kinds}
)
"""Every kind of step by its name."""

GENTLE: Final = tuple(name for name, kind in KINDS.items() if kind.is_mild)
"""The kinds in spite of which a detector has to be right."""
