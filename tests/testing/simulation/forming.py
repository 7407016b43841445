"""Helpers that create converged simulated clusters."""

from __future__ import annotations

from trio_gossip.testing import ALL_CHECKERS, Simulation
from trio_gossip.testing.checkers import secrecy

OF_SEALED = {checker.name for checker in ALL_CHECKERS if checker.__module__ == secrecy.__name__}
"""Checkers that do not apply to an unencrypted cluster."""

OF_EVIDENCE = {
    "gone-is-known",
    "ended-is-gone",
    "buried-comes-back",
}
"""Checkers that apply only to the evidence-based detector."""


def cluster(
    *names: str, seed: int = 1, detector: str = "evidence", **options: object
) -> Simulation:
    """Return a cluster whose members all know each other."""
    simulation = Simulation(seed, **options)
    for name in names:
        simulation.start(name, detector=detector)
        if name != names[0]:
            simulation.join(name, names[0])
    assert simulation.run_until(simulation.agree, 30.0), "the cluster never formed"
    return simulation
