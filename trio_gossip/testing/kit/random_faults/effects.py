"""What each kind of random fault does to the network and its processes."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from trio_gossip.testing.kit.programs import Phase
from trio_gossip.testing.kit.random_faults.kinds import OF_HOSTS

if TYPE_CHECKING:
    from contextlib import AbstractContextManager, ExitStack

    from trio_gossip.testing.kit.fault_access import FaultAccess
    from trio_gossip.testing.kit.random_faults.plans import Plan


def disturb(network: FaultAccess, plan: Plan, victims: list[str], undo: ExitStack) -> str:
    """Start a fault that ``undo`` ends, and return its description.

    A stop takes time, so the caller carries it out.
    """
    hosts = list(dict.fromkeys(map(network.host_of, victims)))
    if plan.kind in OF_HOSTS:
        return _disturb_hosts(network, plan, hosts, undo)
    if plan.kind == "blackout":
        for host in hosts:
            undo.enter_context(network.unplug(host))
        for name in victims:
            undo.enter_context(network.hold_traffic(name))  # also from the neighbours on its host
        return f"blackout: {', '.join(victims)} restart without a network"

    # A crash ends a pause, whose own line in the report has only its planned duration.
    is_frozen = any(network.phase(name) is Phase.FROZEN for name in victims)
    for name in victims:
        if plan.kind == "crash":
            undo.enter_context(network.hold_traffic(name))  # what it was about to send dies with it
        elif plan.kind != "terminate":
            undo.enter_context(network.freeze(name, is_hang=plan.kind == "hang"))
    remark = " (which ends the pause or hang)" if is_frozen else ""
    return f"{plan.kind} {', '.join(victims)}{remark}"


def _disturb_hosts(network: FaultAccess, plan: Plan, hosts: list[str], undo: ExitStack) -> str:
    rng = random.Random(plan.seed)
    if plan.kind == "clock":
        error = rng.choice((-plan.size, plan.size))
        for host in hosts:
            undo.enter_context(network.move_clock(host, error))
        return f"move the clock of {', '.join(hosts)} by {error:+g} s"

    # If the victims are on all hosts, one of them has to be the other end of the links.
    hosts = hosts[: len(network.hosts()) - 1]
    others = [host for host in network.hosts() if host not in hosts]
    if plan.kind == "partition":
        undo.enter_context(network.partition(hosts, others))
        return f"partition {' '.join(hosts)} | {' '.join(others)}"

    # Often one link, because a message is overtaken only if the other links carry on.
    count = rng.choice((1, 1, rng.randint(1, len(others)), len(others)))
    peers = sorted(rng.sample(others, count))
    outgoing = [(host, peer) for host in hosts for peer in peers]
    incoming = [(peer, host) for host, peer in outgoing]
    directions = {"->": outgoing, "<-": incoming}
    if plan.kind != "cut":
        directions["<->"] = outgoing + incoming
    arrow = rng.choice(list(directions))
    for source, target in directions[arrow]:
        undo.enter_context(_degrade(network, plan, source, target))
    size = {"slow": f" to {plan.size:g} s", "lossy": f" at {plan.size:.0%}"}.get(plan.kind, "")
    return f"{plan.kind} {' '.join(hosts)} {arrow} {' '.join(peers)}{size}"


def _degrade(
    network: FaultAccess, plan: Plan, source: str, target: str
) -> AbstractContextManager[object]:
    if plan.kind == "cut":
        return network.cut(source, target)
    if plan.kind == "lossy":
        return network.lossy(source, target, plan.size)
    return network.slow(source, target, plan.size)
