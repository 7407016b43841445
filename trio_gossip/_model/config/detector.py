"""The failure detector's settings and profiles; a base class of :class:`~trio_gossip.Config`."""

from __future__ import annotations

from typing import Any, Final, Literal

import attrs


@attrs.frozen(kw_only=True)
class DetectorConfig:
    """Settings that control how failures are detected, and how long each kind is tolerated.

    Times are in seconds. The first group of fields configures the default detector (see
    ``docs/internals/probes_and_suspicions.md``). The second group configures
    ``detector="memberlist"``. A member logs a warning at startup for each setting that its detector
    ignores.
    """

    detector: Literal["evidence", "memberlist"] = "evidence"
    """The failure detector. ``"evidence"`` also uses what the kernel of an unresponsive member
    reports; ``"memberlist"`` uses only the SWIM and Lifeguard rules, for comparison.
    """
    kernel_evidence: bool = True
    """Treat refused connections and ICMP errors as evidence that a process is gone. Disable this
    where something else may respond on a member's behalf, such as a firewall that rejects packets
    or a service proxy.
    """
    lifelines: int = 2
    """Number of lifelines: idle TCP connections to this member's successors on the ring of hashed
    names. A lifeline closes when the successor's process ends. 0 disables lifelines.
    """
    lifeline_idle: float = 1.0
    """Seconds that a lifeline may be idle before TCP keepalive starts to probe the other host."""
    ring_interval: float | None = 1.0
    """Seconds between probes of the next live member on the ring, while a lifeline is missing. None
    disables these probes.
    """
    scan_interval: float = 1.0
    """Seconds between the round-robin probes that visit every member in turn."""
    rto_floor: float = 0.1
    """Minimum ack timeout in seconds, before it is scaled by the local health score."""
    rto_ceil: float = 0.5
    """Maximum ack timeout in seconds, before it is scaled by the local health score."""
    helpers: int = 3
    """Number of intermediaries that are asked for an indirect probe (ping-req) in each round. Their
    findings confirm a suspicion.
    """
    floor_refused: float = 1.0
    """Minimum suspicion timeout in seconds if the suspect's port is closed (TCP reset or ICMP port
    unreachable).
    """
    floor_silent: float = 4.0
    """Minimum suspicion timeout in seconds if the suspect's host does not respond at all."""
    floor_stalled: float = 10.0
    """Minimum suspicion timeout in seconds if the suspect's kernel accepts connections but its
    process does not respond.
    """
    max_factor: float = 6.0
    """Factor by which the minimum suspicion timeout is multiplied if no other member confirms the
    suspicion.
    """
    quiet: float = 2.0
    """Seconds for which an accuser keeps a suspicion private and continues to probe. Most outages
    are short and need not be gossiped. This does not delay a failure, because the suspicion is
    gossiped with its age.
    """
    min_public: float = 0.5
    """Minimum seconds between learning of a suspicion and declaring the failure, so that the
    suspect has time to refute.
    """
    solo_factor: float = 1.0
    """Factor for the minimum suspicion timeout in a cluster of two, where no third member can
    confirm. It does not apply if the suspect's port is closed.
    """
    reprobe: float = 0.5
    """Seconds between the pings that accusers keep sending to a suspect."""
    stall_hold: float = 1.0
    """Maximum seconds after a stall of this process during which it declares no member failed."""
    isolate_after: int = 3
    """Number of consecutive probe rounds without any response, even from an intermediary, after
    which this process considers itself isolated and stops gossiping its suspicions.
    """

    probe_interval: float = 1.0
    """Seconds between probes (SWIM's protocol period), with ``detector="memberlist"`` only;
    otherwise see ``scan_interval``. With both detectors, it also bounds how long an intermediary
    waits for an ack, and how long matching digests replace a push/pull.
    """
    probe_timeout: float = 0.5
    """Seconds to wait for a direct ack before probing indirectly. Set it to a high percentile of
    the round-trip time. This is for ``detector="memberlist"`` only; otherwise see ``rto_floor``.
    With both detectors, it is also the timeout of ``Cluster.ping``, and of the pings that check
    whether a name is still in use. The pings of ``quorum`` wait this long, but at least 1.5 s.
    """
    indirect_probes: int = 3
    """Number of intermediaries for an indirect probe (k in SWIM). More of them tolerate more packet
    loss. This is for ``detector="memberlist"`` only; otherwise see ``helpers``.
    """
    stream_pings: bool = True
    """Also ping over a stream when datagrams fail, to distinguish a blocked UDP port from a dead
    process. Without this, ``floor_silent`` applies to a paused process, and not ``floor_stalled``.
    """
    awareness_max: int = 8
    """Exclusive upper limit of the local health score. A probe may take up to this many
    intervals.
    """
    suspicion_mult: int = 4
    """Multiplier for the minimum suspicion timeout, which is ``suspicion_mult`` x
    max(1, log10(N)) x ``probe_interval``. The timeout reaches this minimum after
    ``suspicion_mult`` - 2 confirmations. This is for ``detector="memberlist"`` only; otherwise see
    ``floor_silent``.
    """
    suspicion_max_timeout_mult: int = 6
    """Ratio of the timeout of an unconfirmed suspicion to that of a fully confirmed one. This is
    for ``detector="memberlist"`` only; otherwise see ``max_factor``.
    """
    stall_threshold: float = 0.1
    """Seconds by which a wake-up must be late to count as a stall of this process. After a stall,
    deadlines are extended by its length, so that no other member is blamed for it.
    """


FAST: Final[dict[str, Any]] = {
    "floor_refused": 0.5,
    "floor_silent": 1.6,
    "floor_stalled": 2.0,
    "quiet": 0.8,
    "solo_factor": 2.0,
}
"""The detector settings of ``Config.fast``."""

SAFE: Final[dict[str, Any]] = {
    "floor_silent": 8.0,
    "floor_stalled": 20.0,
    "max_factor": 4.0,
    "quiet": 4.0,
}
"""The detector settings of ``Config.safe``."""

WAN: Final[dict[str, Any]] = {
    "ring_interval": 2.0,
    "scan_interval": 2.0,
    "rto_floor": 0.5,
    "rto_ceil": 3.0,
    "floor_refused": 3.0,
    "floor_silent": 12.0,
    "floor_stalled": 20.0,
    "quiet": 5.0,
    "min_public": 1.5,
    "reprobe": 1.0,
    "stall_hold": 2.0,
    "suspicion_mult": 6,
    "probe_timeout": 3.0,
    "probe_interval": 5.0,
}
"""The detector settings of ``Config.wan``, including memberlist's ``DefaultWANConfig``."""

LOCAL: Final[dict[str, Any]] = {
    "rto_floor": 0.05,
    "rto_ceil": 0.2,
    "floor_refused": 0.3,
    "floor_silent": 1.0,
    "floor_stalled": 2.0,
    "quiet": 0.4,
    "min_public": 0.3,
    "reprobe": 0.25,
    "indirect_probes": 1,
    "suspicion_mult": 3,
    "probe_timeout": 0.2,
}
"""The detector settings of ``Config.local``, including memberlist's ``DefaultLocalConfig``."""
