"""Detection of settings that the selected failure detector or gossip mode ignores."""

from __future__ import annotations

from typing import Any, Final

import attrs

from trio_gossip._model.config.settings import PROFILES, Config
from trio_gossip._model.errors import ConfigError

_FLOORS: Final = "floor_refused, floor_silent or floor_stalled"

IGNORED_BY_EVIDENCE: Final = {
    "probe_interval": "scan_interval or ring_interval",
    "probe_timeout": "rto_floor or rto_ceil",
    "indirect_probes": "helpers",
    "suspicion_mult": _FLOORS,
    "suspicion_max_timeout_mult": "max_factor",
}
"""The settings that the default detector ignores, each with the settings that apply instead."""

IGNORED_BY_MEMBERLIST: Final = {
    **dict.fromkeys(("scan_interval", "ring_interval", "reprobe"), "probe_interval"),
    **dict.fromkeys(("lifelines", "lifeline_idle"), "probe_interval"),
    **dict.fromkeys(("rto_floor", "rto_ceil"), "probe_timeout"),
    "helpers": "indirect_probes",
    **dict.fromkeys(("floor_refused", "floor_silent", "floor_stalled"), "suspicion_mult"),
    **dict.fromkeys(("quiet", "min_public", "solo_factor"), "suspicion_mult"),
    "max_factor": "suspicion_max_timeout_mult",
}
"""The same for ``detector="memberlist"``."""

IGNORED_BY_EAGER: Final = {"gossip_interval": "cold_interval", "gossip_nodes": "cold_packets"}
"""The same for gossip with eager copies."""

IGNORED_BY_ROUNDS: Final = {
    **dict.fromkeys(("eager_coalesce", "cold_gaps", "cold_interval"), "gossip_interval"),
    **dict.fromkeys(("eager_rate", "eager_burst", "cold_packets"), "gossip_nodes"),
    **dict.fromkeys(("eager_full_rate", "eager_full_burst"), "gossip_nodes"),
    **dict.fromkeys(("transmit_floor", "lossy_transmit_floor"), "retransmit_mult"),
}
"""The same for ``eager_copies=0``."""


def describe_unused(config: Config) -> list[str]:
    """Return a sentence for each ignored setting that the program, not its profile, has set."""
    values = attrs.asdict(config, recurse=False)
    # A config does not record its profile, so compare it with the nearest one.
    changed = min(
        (
            {
                name
                for name, value in _profile(profile, config.wire).items()
                if values[name] != value
            }
            for profile in PROFILES
        ),
        key=len,
    )
    if config.quorum:
        changed.discard("probe_timeout")  # the pings of the lease use it with either detector
    is_evidence = config.detector == "evidence"
    modes = [
        (
            f"failure detection with detector={config.detector!r}",
            IGNORED_BY_EVIDENCE if is_evidence else IGNORED_BY_MEMBERLIST,
        ),
        (
            f"gossip with eager_copies={config.eager_copies}",
            IGNORED_BY_EAGER if config.eager_copies else IGNORED_BY_ROUNDS,
        ),
    ]
    # Only the kernel's response to a stream ping tells a pause from an outage. Equal floors need
    # no such distinction, and a program that raises floor_silent has to raise floor_stalled too.
    if is_evidence and config.floor_stalled > config.floor_silent:
        ignored_floor = {"floor_stalled": "both floor_silent and floor_stalled to that value"}
        modes += [
            (f"failure detection with {switch}=False", ignored_floor)
            for switch in ("stream_pings", "kernel_evidence")
            if not values[switch]
        ]
    return [
        f"{name}={values[name]!r} has no effect on {purpose}: set {instead} instead"
        for purpose, ignored in modes
        for name, instead in ignored.items()
        if name in changed
    ]


def _profile(profile: str, wire: str) -> dict[str, Any]:
    try:
        return attrs.asdict(getattr(Config, profile)(name="-", wire=wire), recurse=False)
    except ConfigError:  # the profile needs further changes for this wire format
        return attrs.asdict(getattr(Config, profile)(name="-"), recurse=False)
