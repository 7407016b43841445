"""Random generation of scenarios from a seed: :func:`random_scenario`.

Each optional feature draws from its own named random generator, so adding a feature does not change
the rest of what a seed generates. Bugs that need several specific steps and settings together are
hardly ever triggered by independent draws, so *plots* provide such combinations ready-made.
"""

from __future__ import annotations

import random
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

import attrs

from trio_gossip.codec.messages import LAZY_PUSH_BYTES_MAX
from trio_gossip.testing.scenarios.kinds import GENTLE, KINDS, hostile, keys, replicas, work
from trio_gossip.testing.scenarios.kinds.refused import MESSAGE_BYTES
from trio_gossip.testing.scenarios.memberlist import on_memberlist
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Step
from trio_gossip.testing.simulation.links import LinkFaults

if TYPE_CHECKING:
    from collections.abc import Sequence

Names: TypeAlias = "tuple[str, ...]"
"""The names of a scenario's members."""

NODES_DRAWN: Final = (5, 20)
"""Default minimum and maximum number of members in a random scenario."""

SMALL: Final = 3
"""Size of the smallest random clusters. Single-member steps never reduce a cluster below it."""

FEW: Final = 5
"""Maximum size of a small cluster, in which suspicions follow different rules."""

FAVOURITES: Final = (3, 7)
"""Minimum and maximum number of kinds that are favoured in half of all scenarios. With dozens of
kinds, a bug that needs two or three particular faults at once would otherwise hardly ever occur.
"""

FAVOUR: Final = 12.0
"""Factor by which the weight of a favoured kind is multiplied."""

TOMBSTONE_SECONDS: Final = (2.0, 3600.0, 5.0, 3600.0, 20.0)
"""Choices for ``state_tombstone_time``. Most are so short that tombstones are garbage-collected
during the run, even before all members have seen them.
"""

OUTAGE_GAP: Final = 45.0
"""Seconds between two outages, long enough for the first to have no remaining effect."""

PARTITION_SECONDS: Final = 60.0
"""Duration of a long partition. Each side declares the other failed long before it ends."""

GONE_SECONDS: Final = 45.0
"""Time within which a crashed member is detected and reaped, on a LAN with a short
``reap_time``.
"""

SETTLED_SECONDS: Final = 6.0
"""Time within which a restarted member is usually known to all members again."""

DEAF_SECONDS: Final = 5.0
"""Time for which a member receives nothing, so that it misses a leave. This is long enough for the
gossip about the leave to stop, but too short for the member to be declared failed.
"""

_SPREAD: Final = 10.0
_PROFILES: Final = ("lan",) * 7 + ("local",) * 2 + ("wan",)
_LAN_PROFILES: Final = ("lan", "lan", "fast", "safe")

_SETTINGS: Final[tuple[tuple[str, float, dict[str, Any]], ...]] = (
    ("rounds", 1 / 8, {"eager_copies": 0}),  # gossip only in periodic rounds, as memberlist does
    ("lazy", 1 / 2, {"lazy_bytes": LAZY_PUSH_BYTES_MAX}),  # reject broadcasts larger than a packet
    ("in order", 1 / 4, {"broadcasts_in_order": True}),
    ("detector", 1 / 3, {"detector": "memberlist"}),  # needed only in clusters with Go members
)
"""Independently drawn settings, as (name of the generator, probability, overrides)."""


@attrs.frozen(kw_only=True)
class Plot:
    """A combination of steps and settings that belong together.

    Attributes:
        steps: The steps, in any order.
        config: Settings that override the randomly drawn ones.
        seconds: The minimum length of the fault phase that the steps need.
    """

    steps: Sequence[Step] = ()
    config: dict[str, Any] = attrs.field(factory=dict[str, Any])
    seconds: float = 0.0


def random_scenario(
    seed: int,
    *,
    nodes: tuple[int, int] = NODES_DRAWN,
    gentle: bool | None = None,
    wire: Literal["native", "memberlist"] = "native",
) -> Scenario:
    """Generate a random scenario. The same arguments always give the same scenario.

    Args:
        seed: The seed for the generator, which is also the scenario's own seed.
        nodes: The minimum and maximum number of members. With the default range, a few scenarios
            are smaller, down to three members.
        gentle: True for mild faults only, which must not cause any false positive. False for all
            kinds of faults. None lets the seed decide, with equal probability.
        wire: The members' wire protocol. With ``"memberlist"``, some kinds of steps are left out.
    """
    if wire == "memberlist":
        return on_memberlist(random_scenario(seed, nodes=nodes, gentle=gentle))
    rng = _generator("scenario", seed)
    # Drawn even if ``gentle`` is given, so that the later draws do not depend on whether it was.
    drawn = rng.random() < 0.5
    is_gentle = drawn if gentle is None else gentle
    count = rng.randint(*nodes)
    if nodes == NODES_DRAWN and rng.random() < 0.08:  # some rules differ in small clusters
        count = rng.randint(SMALL, nodes[0])
    profile = rng.choice(_PROFILES)
    seconds = round(rng.uniform(15.0, 60.0) * (4.0 if profile == "wan" else 1.0), 3)
    names = tuple(f"n{number:02}" for number in range(count))
    sealed = _generator("sealed", seed).random() < 0.15
    config = _exchange(seed, _config(rng, profile))
    for generator, share, changes in _SETTINGS:
        if _generator(generator, seed).random() < share:
            config |= changes
    if profile == "lan":
        profile = _generator("profile", seed).choice(_LAN_PROFILES)
    links = _links(rng, profile)
    steps = _steps(rng, names, seconds, gentle=is_gentle, sealed=sealed)
    plot = plot_of(seed, names, gentle=is_gentle)
    if is_gentle:  # stay within each kind's gentle_most
        taken = {step.kind for step in plot.steps}
        steps = [step for step in steps if step.kind not in taken]
    steps += plot.steps
    config |= plot.config
    seconds = max(seconds, plot.seconds)
    firewall = _firewall(seed, seconds)
    if not is_gentle:
        weighs_evidence = "detector" not in config
        outages = _two_outages(seed, names) if weighs_evidence and profile != "wan" else Plot()
        if outages.steps:  # the outage guarantees hold only without other faults
            steps = [*outages.steps]
            seconds = outages.seconds
            firewall = Plot()
        else:
            missed_leave = _missed_leave(seed, names)
            steps += missed_leave.steps
            config |= missed_leave.config
            seconds = max(seconds, missed_leave.seconds)
    writes = _writes(seed, names, seconds, gentle=is_gentle)
    for beside in (writes, _large_broadcasts(seed, names, seconds), firewall):
        steps += beside.steps
        config |= beside.config
    return Scenario(
        seed=seed,
        nodes=count,
        seconds=seconds,
        profile=profile,
        config=config,
        links=links,
        sealed=sealed,
        steps=tuple(sorted(steps, key=lambda step: step.at)),
    )


def _generator(what: str, seed: int) -> random.Random:
    return random.Random(f"{what} {seed}")


def _moment(rng: random.Random, within: float = _SPREAD) -> float:
    return round(rng.uniform(0.0, within), 3)


# -- settings and links -----------------------------------------------------------------


def _config(rng: random.Random, profile: str) -> dict[str, Any]:
    """Draw settings that vary the engine's behaviour without weakening the failure detector."""
    reap = 60.0 if profile == "wan" else 12.0
    drawn: tuple[tuple[float, dict[str, Any]], ...] = (
        (0.2, {"packet_bytes_max": range(900, 1401)}),
        (0.3, {"broadcast_queue_max": range(4, 65)}),
        (0.1, {"sync_chunk_members": 32}),
        (0.15, {"sync_concurrent_max": range(1, 7)}),
        (0.1, {"stream_pings": False}),
        (0.1, {"leave_acks": range(1, 9)}),
        (0.15, {"rejoin_interval": 5.0}),
        (0.15, {"gossip_to_dead_time": reap, "reap_time": reap}),
        (0.1, {"push_pull_interval": 150.0}),
    )
    config: dict[str, Any] = {}
    for share, changes in drawn:
        if rng.random() < share:
            for name, value in changes.items():
                config[name] = rng.choice(value) if isinstance(value, range) else value
    return config


def _exchange(seed: int, config: dict[str, Any]) -> dict[str, Any]:
    """Sometimes choose push-only or pull-only exchanges.

    Push-only exchanges are made frequent, because a member that missed an update has to wait until
    a peer pushes a full table to it.
    """
    modes = ("push-pull", "push", "pull")
    mode = _generator("exchange", seed).choices(modes, (6.0, 1.0, 1.0))[0]
    if mode == "push":
        config["push_pull_interval"] = 2.0
    return config if mode == "push-pull" else config | {"exchange": mode}


def _links(rng: random.Random, profile: str) -> LinkFaults:
    """Draw mild link faults that last for the whole fault phase."""
    latency = (0.02, 0.08) if profile == "wan" else rng.choice(((0.0002, 0.001), (0.001, 0.02)))
    return LinkFaults(
        latency=latency,
        loss=rng.choice((0.0, 0.0, 0.01, 0.04)),
        duplicate=rng.choice((0.0, 0.0, 0.02, 0.1)),
        reorder=rng.choice((0.0, 0.0, 0.1)),
        tail=rng.choice((0.0, 0.0, 0.02)),
    )


# -- single steps -----------------------------------------------------------------------


def _steps(
    rng: random.Random, names: Names, seconds: float, *, gentle: bool, sealed: bool
) -> list[Step]:
    """Draw 4 to 24 steps, and drop those that exceed their kind's limits.

    State writes, large broadcasts and firewalls are drawn separately, from their own generators.
    """
    apart = (
        *work.STATE.kinds,
        *work.LARGE_BROADCASTS.kinds,
        *replicas.HAZARDS.kinds,
        KINDS["firewall"],
    )
    without = {kind.name for kind in apart}
    kinds = [name for name in (GENTLE if gentle else KINDS) if name not in without]
    weights = _weights(rng, kinds, sealed=sealed)
    drawn: Counter[str] = Counter()
    steps: list[Step] = []
    for _ in range(rng.randint(4, 24)):
        kind = KINDS[rng.choices(kinds, weights)[0]]
        at = _moment(rng, seconds)
        is_enough = gentle and drawn[kind.name] >= kind.gentle_most
        if not is_enough and len(names) > kind.names[0]:
            drawn[kind.name] += 1
            steps.append(kind.draw(rng, names, at))
    return steps


def _weights(rng: random.Random, kinds: list[str], *, sealed: bool) -> list[float]:
    """Draw the weight of each kind for one scenario.

    Half of the scenarios favour a few kinds. Independently, half exclude forged packets, because
    those suspend many rules. Unencrypted clusters exclude key rotations.
    """
    without = {kind.name for kind in hostile.PACKETS.kinds} if rng.random() < 0.5 else set[str]()
    if not sealed:
        without |= {kind.name for kind in keys.ROTATIONS.kinds}
    weights = [0.0 if name in without else KINDS[name].weight for name in kinds]
    if rng.random() < 0.5:
        for index in rng.sample(range(len(kinds)), rng.randint(*FAVOURITES)):
            weights[index] *= FAVOUR
    return weights


def _writes(seed: int, names: Names, seconds: float, *, gentle: bool) -> Plot:
    """Draw state writes, for a third of the scenarios.

    In a third of these, members keep writing new keys under a record limit that is only slightly
    above the number of live keys. They write no shared keys, which may diverge when there is no
    room for them. Half of the remaining scenarios add wrong clocks and isolated restarts.
    """
    rng = _generator("state", seed)
    if rng.random() >= 1 / 3:
        return Plot()
    kinds = work.STATE.kinds
    chosen = rng.choices(kinds, [kind.weight for kind in kinds], k=rng.randint(3, 12))
    steps = [kind.draw(rng, names, _moment(rng, seconds)) for kind in chosen]
    lasting = _generator("tombstones", seed).choice(TOMBSTONE_SECONDS)
    config: dict[str, Any] = {"state_tombstone_time": lasting}
    rng = _generator("passing", seed)
    if rng.random() < 1 / 3:
        config["state_owner_records_max"] = rng.choice((8, 40))
        own = ("write-state", "delete-state", "write-long")
        steps = [step for step in steps if step.kind in own]
        busy = (rng.choice(names),)
        for _ in range(rng.randint(3, 12)):
            writers = busy if rng.random() < 0.7 else names
            steps.append(KINDS["write-passing"].draw(rng, writers, _moment(rng, seconds)))
    elif rng.random() < 1 / 2:
        hazards = [kind for kind in replicas.HAZARDS.kinds if kind.is_mild or not gentle]
        for kind in rng.choices(hazards, k=rng.randint(2, 4)):
            steps.append(kind.draw(rng, names, _moment(rng, seconds)))
    return Plot(steps=steps, config=config)


def _large_broadcasts(seed: int, names: Names, seconds: float) -> Plot:
    """Draw broadcasts that are larger than a packet, for half of the scenarios."""
    rng = _generator("letters", seed)
    if rng.random() >= 1 / 2:
        return Plot()
    (kind,) = work.LARGE_BROADCASTS.kinds
    count = rng.randint(2, 8)
    return Plot(steps=[kind.draw(rng, names, _moment(rng, seconds)) for _ in range(count)])


def _firewall(seed: int, seconds: float) -> Plot:
    """Draw a firewall that drops idle connections and may refuse new ones, for 1 scenario in 8."""
    rng = _generator("firewall", seed)
    if rng.random() >= 1 / 8:
        return Plot()
    step = KINDS["firewall"].draw(rng, (), _moment(rng, seconds))
    return Plot(steps=[attrs.evolve(step, amount=rng.choice((0.0, 1.0)))])


# -- plots ------------------------------------------------------------------------------


def _step(at: float, kind: str, *names: str, amount: float = 0.0, seconds: float = 0.0) -> Step:
    return Step(at=round(at, 3), kind=kind, names=names, amount=float(amount), seconds=seconds)


def _long_partition(rng: random.Random, names: Names) -> Plot:
    """Partition the cluster until neither side gossips about the other, or even lists it.

    Only the retries of lost addresses can heal such a partition.
    """
    side = rng.sample(names, rng.randint(min(2, len(names) - 2), len(names) - 2))
    at = _moment(rng)
    config: dict[str, Any] = {"gossip_to_dead_time": 6.0, "reap_time": 12.0, "rejoin_interval": 8.0}
    if rng.random() < 0.5:
        config["reap_time"] = 2 * PARTITION_SECONDS  # keep the lost members in the tables
    if rng.random() < 0.3:
        config["tombstone_time"] = config["reap_time"]
    steps = [_step(at, "halves", *side, seconds=PARTITION_SECONDS)]
    return Plot(steps=steps, config=config, seconds=at + PARTITION_SECONDS)


def _broadcast_across_restart(rng: random.Random, names: Names) -> Plot:
    """Make a member broadcast, restart and broadcast again, so that its counter starts over."""
    name = rng.sample(names, 1)[0]
    at = _moment(rng)
    down = round(rng.uniform(0.1, 8.0), 3)
    again = round(at + 1.0 + down + SETTLED_SECONDS, 3)
    steps = [
        _step(at, "chatter", name, amount=rng.randint(3, 20), seconds=0.5),
        _step(at + 1.0, "restart", name, seconds=down),
        _step(again, "chatter", name, amount=rng.randint(3, 20), seconds=1.0),
    ]
    return Plot(steps=steps, seconds=again + 1.0)


def _queue_overflow(rng: random.Random, names: Names) -> Plot:
    """Overflow a small broadcast queue, while many members update their metadata."""
    at = _moment(rng)
    senders = rng.sample(names, min(len(names), rng.randint(1, 4)))
    changed = rng.sample(names, max(2, len(names) * 2 // 3))
    amount = rng.randint(20, 80)
    steps = [
        _step(at, "flood", senders[0], amount=amount),
        _step(at, "chatter", *senders, amount=amount, seconds=2.0),
        _step(at, "churn", *changed, amount=rng.randint(100, 350)),
        _step(at + 1.0, "churn", *changed, amount=250.0),
    ]
    config = {"broadcast_queue_max": rng.randint(4, 40), "packet_bytes_max": rng.randint(900, 1400)}
    return Plot(steps=steps, config=config, seconds=at + 2.0)


def _leave_with_stale_claims(rng: random.Random, names: Names) -> Plot:
    """Make a member leave, while others receive false or stale claims."""
    gone, *recipients = rng.sample(names, min(3, len(names)))
    at = _moment(rng)
    steps = [_step(at, "leave", gone)]
    for recipient in recipients:
        amount = rng.randint(15, 40)
        steps.append(_step(at + 0.5, "hearsay", recipient, amount=amount, seconds=_SPREAD))
    return Plot(steps=steps, seconds=at + _SPREAD)


def _rejoin_then_crash(rng: random.Random, names: Names) -> Plot:
    """Make a process leave and rejoin, and then crash another, which the first has to detect."""
    back, gone = rng.sample(names, 2)
    at = _moment(rng)
    down = round(rng.uniform(0.5, 12.0), 3)
    end = round(at + down + 1.0 + _SPREAD * rng.random(), 3)
    steps = [_step(at, "come-back", back, seconds=down), _step(end, "crash", gone)]
    return Plot(steps=steps, seconds=end)


def _unfinished_transfers(rng: random.Random, names: Names) -> Plot:
    """Make unknown peers send large tables and messages that never finish, under tight limits."""
    at = _moment(rng)
    steps = [_step(at, kind, *rng.sample(names, 1)) for kind in ("held-tables", "held-messages")]
    config = {"members_max": 128, "message_bytes_max": MESSAGE_BYTES, "sync_concurrent_max": 128}
    return Plot(steps=steps, config=config, seconds=at)


def _incarnation_overflow(rng: random.Random, names: Names) -> Plot:
    """Restart a member with an incarnation near 2^32, and force it to refute beyond 32 bits."""
    name, recipient, accuser = rng.sample(names, 3)
    at = _moment(rng)
    down = round(rng.uniform(0.1, 4.0), 3)
    later = at + down + SETTLED_SECONDS
    steps = [
        _step(at, "restart-high", name, seconds=down),
        _step(later, "slander", recipient, name, accuser),
        _step(later + 2.0, "slander", recipient, name, accuser),
        _step(later + 4.0, "slander", recipient, name, accuser),
        _step(later + 6.0, "meta", name, amount=60.0),
    ]
    return Plot(steps=steps, seconds=steps[-1].at)


def _restart_after_reap(rng: random.Random, names: Names) -> Plot:
    """Restart a member with a lost incarnation, when only its tombstone remains."""
    name = rng.sample(names, 1)[0]
    at = _moment(rng)
    steps = [_step(at, "restart-lost", name, seconds=GONE_SECONDS)]
    config = {"gossip_to_dead_time": 6.0, "reap_time": 6.0}
    return Plot(steps=steps, config=config, seconds=at + GONE_SECONDS + SETTLED_SECONDS)


def _isolated_in_small_cluster(rng: random.Random, names: Names) -> Plot:
    """Isolate one member of a cluster that is too small to confirm a suspicion."""
    at = _moment(rng)
    steps = [_step(at, "isolated", *rng.sample(names, 1), seconds=PARTITION_SECONDS)]
    return Plot(steps=steps, seconds=at + PARTITION_SECONDS)


GENTLE_PLOTS: Final = (
    _broadcast_across_restart,
    _queue_overflow,
    _rejoin_then_crash,
    _incarnation_overflow,
    _unfinished_transfers,
)
"""The plots that must not cause any false positive."""

PLOTS: Final = (
    *GENTLE_PLOTS,
    _long_partition,
    _long_partition,
    _leave_with_stale_claims,
    _restart_after_reap,
    _restart_after_reap,
)
"""All plots. Some severe plots are listed twice, to be drawn more often."""


def plot_of(seed: int, names: Names, *, gentle: bool) -> Plot:
    """Draw the plot that two in five random scenarios have in addition to their other steps.

    It needs at least three ``names``.
    """
    rng = _generator("plot", seed)
    if rng.random() >= 0.4:
        return Plot()
    if not gentle and len(names) <= FEW and rng.random() < 0.5:
        return _isolated_in_small_cluster(rng, names)
    return rng.choice(GENTLE_PLOTS if gentle else PLOTS)(rng, names)


def _missed_leave(seed: int, names: Names) -> Plot:
    """Sometimes make a member leave while another receives nothing.

    Digests are disabled, so the second member can learn of the leave only by push/pull.
    """
    rng = _generator("unheard", seed)
    if rng.random() >= 0.15:
        return Plot()
    gone, recipient = rng.sample(names, 2)
    at = _moment(rng)
    steps = [_step(at, "deaf", recipient, seconds=DEAF_SECONDS), _step(at + 0.5, "leave", gone)]
    config = {"summaries": False, "push_pull_interval": 2.0}
    return Plot(steps=steps, config=config, seconds=at + DEAF_SECONDS + SETTLED_SECONDS)


def _two_outages(seed: int, names: Names) -> Plot:
    """Sometimes draw two well-separated outages, which replace the scenario's other faults."""
    rng = _generator("trial", seed)
    if rng.random() >= 0.3:
        return Plot()
    at = round(rng.uniform(1.0, 4.0), 3)
    first = KINDS[rng.choice(("stall", "nic-stall"))].draw(rng, names, at)
    then = round(at + first.seconds + OUTAGE_GAP, 3)
    gone = _step(then, rng.choice(("host-gone", "crash")), rng.choice(names))
    return Plot(steps=[first, gone], seconds=round(then + 20.0, 3))
