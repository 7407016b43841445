"""Scenarios out of nothing but a seed: :func:`random_scenario`.

What was added to the drawing has a chance of its own, named in its text, so that it changes nothing
else of what a seed stands for. What takes several steps and settings together hardly ever comes by
chance at all: for that there are plots.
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

Cast: TypeAlias = "tuple[str, ...]"
"""The names of a scenario's members."""

NODES_DRAWN: Final = (5, 20)
"""Members of a random scenario, if nobody wants others."""

SMALL: Final = 3
"""Members of the smallest clusters: below them single steps take nobody away."""

FEW: Final = 5
"""Members of a small cluster, in which suspicions follow other rules."""

FAVOURITES: Final = (3, 7)
"""Kinds that come together and often in half of all scenarios: what needs two or three faults at
once hardly ever meets them among forty."""

FAVOUR: Final = 12.0
"""How many times likelier they are drawn there."""

TOMBSTONE_SECONDS: Final = (2.0, 3600.0, 5.0, 3600.0, 20.0)
"""For which deleted keys are remembered: in most scenarios so short that they are collected, also
before all have heard of it."""

TRIAL_GAP: Final = 45.0
"""Seconds between two outages, after which the former one is forgotten."""

APART_SECONDS: Final = 60.0
"""For which the sides of a schism are apart: each has given up the other long before."""

GONE_SECONDS: Final = 45.0
"""After which a crashed member was found out and reaped, on a LAN and with short times for it."""

SETTLED_SECONDS: Final = 6.0
"""After which a restarted member is known to all again, mostly."""

UNHEARD_SECONDS: Final = 5.0
"""Seconds for which a member that is to miss a goodbye is deaf: until nobody tells of it any more,
and not so long that others give it up."""

_SPREAD: Final = 10.0
_PROFILES: Final = ("lan",) * 7 + ("local",) * 2 + ("wan",)
_LAN_PROFILES: Final = ("lan", "lan", "fast", "safe")

_SETTINGS: Final[tuple[tuple[str, float, dict[str, Any]], ...]] = (
    ("rounds", 1 / 8, {"eager_copies": 0}),  # gossip in memberlist's rounds alone
    ("lazy", 1 / 2, {"lazy_bytes": LAZY_PUSH_BYTES_MAX}),  # refuse broadcasts that fit no packet
    ("in order", 1 / 4, {"broadcasts_in_order": True}),
    ("detector", 1 / 3, {"detector": "memberlist"}),  # only clusters with Go members need it
)
"""Settings with a chance of their own: its name, the share of scenarios, and what is changed."""


@attrs.frozen(kw_only=True)
class Plot:
    """Steps and settings that belong together.

    Attributes:
        steps: in any order.
        config: settings, which have the last word.
        seconds: how long the steps need, at least.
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
    """A scenario that follows from ``seed`` alone.

    Args:
        seed: of the drawing, and of the scenario itself.
        nodes: fewest and most members; by default a few scenarios have less, ``SMALL`` at
            least.
        gentle: True for mild faults only, in spite of which the detector has to be right; False
            for all kinds; None lets the seed decide, half and half.
        wire: what the members speak; on memberlist's some kinds of steps are left out.
    """
    if wire == "memberlist":
        return on_memberlist(random_scenario(seed, nodes=nodes, gentle=gentle))
    rng = _chance("scenario", seed)
    drawn = rng.random() < 0.5
    is_gentle = drawn if gentle is None else gentle
    count = rng.randint(*nodes)
    if nodes == NODES_DRAWN and rng.random() < 0.08:  # some rules are others among few
        count = rng.randint(SMALL, nodes[0])
    profile = rng.choice(_PROFILES)
    seconds = round(rng.uniform(15.0, 60.0) * (4.0 if profile == "wan" else 1.0), 3)
    names = tuple(f"n{number:02}" for number in range(count))
    sealed = _chance("sealed", seed).random() < 0.15
    config = _exchange(seed, _config(rng, profile))
    for chance, share, changes in _SETTINGS:
        if _chance(chance, seed).random() < share:
            config |= changes
    if profile == "lan":
        profile = _chance("profile", seed).choice(_LAN_PROFILES)
    links = _links(rng, profile)
    steps = _steps(rng, names, seconds, gentle=is_gentle, sealed=sealed)
    plot = plot_of(seed, names, gentle=is_gentle)
    if is_gentle:  # not too many of a kind
        taken = {step.kind for step in plot.steps}
        steps = [step for step in steps if step.kind not in taken]
    steps += plot.steps
    config |= plot.config
    seconds = max(seconds, plot.seconds)
    firewall = _firewall(seed, seconds)
    if not is_gentle:
        weighs_evidence = "detector" not in config
        trial = _trial(seed, names) if weighs_evidence and profile != "wan" else Plot()
        if trial.steps:  # of outages alone something is promised
            steps, seconds, firewall = [*trial.steps], trial.seconds, Plot()
        else:
            goodbye = _unheard_goodbye(seed, names)
            steps += goodbye.steps
            config |= goodbye.config
            seconds = max(seconds, goodbye.seconds)
    writes = _writes(seed, names, seconds, gentle=is_gentle)
    for beside in (writes, _letters(seed, names, seconds), firewall):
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


def _chance(what: str, seed: int) -> random.Random:
    return random.Random(f"{what} {seed}")


def _moment(rng: random.Random, within: float = _SPREAD) -> float:
    return round(rng.uniform(0.0, within), 3)


# -- settings and links -----------------------------------------------------------------


def _config(rng: random.Random, profile: str) -> dict[str, Any]:
    """Settings that shift the work without making the detector any weaker."""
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
    """Sometimes another mode of exchanges. Where all only push, they do it often: a member that
    missed something has to wait until a whole table comes by.
    """
    modes = ("push-pull", "push", "pull")
    mode = _chance("exchange", seed).choices(modes, (6.0, 1.0, 1.0))[0]
    if mode == "push":
        config["push_pull_interval"] = 2.0
    return config if mode == "push-pull" else config | {"exchange": mode}


def _links(rng: random.Random, profile: str) -> LinkFaults:
    """What the links do all the time, within what is mild."""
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
    rng: random.Random, names: Cast, seconds: float, *, gentle: bool, sealed: bool
) -> list[Step]:
    """Between four and two dozen. State, letters and firewalls have chances of their own."""
    apart = (*work.STATE.kinds, *work.LETTERS.kinds, *replicas.HAZARDS.kinds, KINDS["firewall"])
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
    """How likely each kind is in one scenario. In half of them a few are favoured, and in half no
    stranger sends packets, after which many rules do not bind any more. Where nothing is sealed
    there are no keys to change.
    """
    without = {kind.name for kind in hostile.PACKETS.kinds} if rng.random() < 0.5 else set[str]()
    if not sealed:
        without |= {kind.name for kind in keys.ROTATIONS.kinds}
    weights = [0.0 if name in without else KINDS[name].weight for name in kinds]
    if rng.random() < 0.5:
        for place in rng.sample(range(len(kinds)), rng.randint(*FAVOURITES)):
            weights[place] *= FAVOUR
    return weights


def _writes(seed: int, names: Cast, seconds: float, *, gentle: bool) -> Plot:
    """What a third of the scenarios write. In a third of these, members write ever new keys and may
    hold few records: a few more than are live at once. Shared keys may differ where there is no
    room for them, and are not written there. Half of the others have wrong clocks and lone members.
    """
    rng = _chance("state", seed)
    if rng.random() >= 1 / 3:
        return Plot()
    kinds = work.STATE.kinds
    chosen = rng.choices(kinds, [kind.weight for kind in kinds], k=rng.randint(3, 12))
    steps = [kind.draw(rng, names, _moment(rng, seconds)) for kind in chosen]
    lasting = _chance("tombstones", seed).choice(TOMBSTONE_SECONDS)
    config: dict[str, Any] = {"state_tombstone_time": lasting}
    rng = _chance("passing", seed)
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


def _letters(seed: int, names: Cast, seconds: float) -> Plot:
    """Broadcasts that fit no packet, in half of the scenarios."""
    rng = _chance("letters", seed)
    if rng.random() >= 1 / 2:
        return Plot()
    (kind,) = work.LETTERS.kinds
    count = rng.randint(2, 8)
    return Plot(steps=[kind.draw(rng, names, _moment(rng, seconds)) for _ in range(count)])


def _firewall(seed: int, seconds: float) -> Plot:
    """In an eighth, a firewall forgets what it has let pass, and may refuse all that is new."""
    rng = _chance("firewall", seed)
    if rng.random() >= 1 / 8:
        return Plot()
    step = KINDS["firewall"].draw(rng, (), _moment(rng, seconds))
    return Plot(steps=[attrs.evolve(step, amount=rng.choice((0.0, 1.0)))])


# -- plots ------------------------------------------------------------------------------


def _step(at: float, kind: str, *names: str, amount: float = 0.0, seconds: float = 0.0) -> Step:
    return Step(at=round(at, 3), kind=kind, names=names, amount=float(amount), seconds=seconds)


def _schism(rng: random.Random, names: Cast) -> Plot:
    """Two sides are apart for so long that nothing of the one is left in the gossip, or even in the
    tables, of the other: only tries of lost addresses heal that.
    """
    side = rng.sample(names, rng.randint(min(2, len(names) - 2), len(names) - 2))
    at = _moment(rng)
    config: dict[str, Any] = {"gossip_to_dead_time": 6.0, "reap_time": 12.0, "rejoin_interval": 8.0}
    if rng.random() < 0.5:
        config["reap_time"] = 2 * APART_SECONDS  # in half of them the lost are in the tables yet
    if rng.random() < 0.3:
        config["tombstone_time"] = config["reap_time"]
    steps = [_step(at, "halves", *side, seconds=APART_SECONDS)]
    return Plot(steps=steps, config=config, seconds=at + APART_SECONDS)


def _relapse(rng: random.Random, names: Cast) -> Plot:
    """A member broadcasts, restarts and broadcasts again: its counter begins anew."""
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


def _full_house(rng: random.Random, names: Cast) -> Plot:
    """More broadcasts than a small queue takes, and news of many members beside them."""
    at = _moment(rng)
    talkers = rng.sample(names, min(len(names), rng.randint(1, 4)))
    changed = rng.sample(names, max(2, len(names) * 2 // 3))
    amount = rng.randint(20, 80)
    steps = [
        _step(at, "flood", talkers[0], amount=amount),
        _step(at, "chatter", *talkers, amount=amount, seconds=2.0),
        _step(at, "churn", *changed, amount=rng.randint(100, 350)),
        _step(at + 1.0, "churn", *changed, amount=250.0),
    ]
    config = {"broadcast_queue_max": rng.randint(4, 40), "packet_bytes_max": rng.randint(900, 1400)}
    return Plot(steps=steps, config=config, seconds=at + 2.0)


def _farewell(rng: random.Random, names: Cast) -> Plot:
    """A member leaves, and others hear wrong or late things of it."""
    gone, *hearers = rng.sample(names, min(3, len(names)))
    at = _moment(rng)
    steps = [_step(at, "leave", gone)]
    for hearer in hearers:
        amount = rng.randint(15, 40)
        steps.append(_step(at + 0.5, "hearsay", hearer, amount=amount, seconds=_SPREAD))
    return Plot(steps=steps, seconds=at + _SPREAD)


def _return(rng: random.Random, names: Cast) -> Plot:
    """A process leaves and comes back, and then another one crashes, which it has to notice."""
    back, gone = rng.sample(names, 2)
    at = _moment(rng)
    down = round(rng.uniform(0.5, 12.0), 3)
    end = round(at + down + 1.0 + _SPREAD * rng.random(), 3)
    steps = [_step(at, "come-back", back, seconds=down), _step(end, "crash", gone)]
    return Plot(steps=steps, seconds=end)


def _big_holds(rng: random.Random, names: Cast) -> Plot:
    """Strangers send whole tables and long messages and never their ends, to members with little
    room for them.
    """
    at = _moment(rng)
    steps = [_step(at, kind, *rng.sample(names, 1)) for kind in ("held-tables", "held-messages")]
    config = {"members_max": 128, "message_bytes_max": MESSAGE_BYTES, "sync_concurrent_max": 128}
    return Plot(steps=steps, config=config, seconds=at)


def _summit(rng: random.Random, names: Cast) -> Plot:
    """A member comes back at the end of 32 bits, and has to raise its incarnation beyond them."""
    name, hearer, accuser = rng.sample(names, 3)
    at = _moment(rng)
    down = round(rng.uniform(0.1, 4.0), 3)
    later = at + down + SETTLED_SECONDS
    steps = [
        _step(at, "restart-high", name, seconds=down),
        _step(later, "slander", hearer, name, accuser),
        _step(later + 2.0, "slander", hearer, name, accuser),
        _step(later + 4.0, "slander", hearer, name, accuser),
        _step(later + 6.0, "meta", name, amount=60.0),
    ]
    return Plot(steps=steps, seconds=steps[-1].at)


def _long_gone(rng: random.Random, names: Cast) -> Plot:
    """A member comes back with a lost incarnation when of its former life there is a tombstone."""
    name = rng.sample(names, 1)[0]
    at = _moment(rng)
    steps = [_step(at, "restart-lost", name, seconds=GONE_SECONDS)]
    config = {"gossip_to_dead_time": 6.0, "reap_time": 6.0}
    return Plot(steps=steps, config=config, seconds=at + GONE_SECONDS + SETTLED_SECONDS)


def _alone(rng: random.Random, names: Cast) -> Plot:
    """In a cluster with too few members to confirm a suspicion, one cannot be reached."""
    at = _moment(rng)
    steps = [_step(at, "isolated", *rng.sample(names, 1), seconds=APART_SECONDS)]
    return Plot(steps=steps, seconds=at + APART_SECONDS)


GENTLE_PLOTS: Final = (_relapse, _full_house, _return, _summit, _big_holds)
"""Those in spite of which a detector has to be right."""

PLOTS: Final = (*GENTLE_PLOTS, _schism, _schism, _farewell, _long_gone, _long_gone)
"""All of them, graver ones more often."""


def plot_of(seed: int, names: Cast, *, gentle: bool) -> Plot:
    """The plot that two in five random scenarios have beside their other steps.

    Args:
        seed: of the scenario.
        names: its members, three at least.
        gentle: True for plots in spite of which the detector has to be right.
    """
    rng = _chance("plot", seed)
    if rng.random() >= 0.4:
        return Plot()
    if not gentle and len(names) <= FEW and rng.random() < 0.5:
        return _alone(rng, names)
    return rng.choice(GENTLE_PLOTS if gentle else PLOTS)(rng, names)


def _unheard_goodbye(seed: int, names: Cast) -> Plot:
    """A member leaves while another one is deaf; and as nobody compares sums, that one learns of
    the goodbye from a table.
    """
    rng = _chance("unheard", seed)
    if rng.random() >= 0.15:
        return Plot()
    gone, hearer = rng.sample(names, 2)
    at = _moment(rng)
    steps = [_step(at, "deaf", hearer, seconds=UNHEARD_SECONDS), _step(at + 0.5, "leave", gone)]
    config = {"summaries": False, "push_pull_interval": 2.0}
    return Plot(steps=steps, config=config, seconds=at + UNHEARD_SECONDS + SETTLED_SECONDS)


def _trial(seed: int, names: Cast) -> Plot:
    """One outage and then another, for a scenario that has nothing else."""
    rng = _chance("trial", seed)
    if rng.random() >= 0.3:
        return Plot()
    at = round(rng.uniform(1.0, 4.0), 3)
    first = KINDS[rng.choice(("stall", "nic-stall"))].draw(rng, names, at)
    then = round(at + first.seconds + TRIAL_GAP, 3)
    gone = _step(then, rng.choice(("host-gone", "crash")), rng.choice(names))
    return Plot(steps=[first, gone], seconds=round(then + 20.0, 3))
