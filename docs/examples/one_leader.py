"""A naive leader election, for which Hypothesis finds a schedule with two leaders."""

from __future__ import annotations

from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import invariant

from trio_gossip.testing import ClusterMachine


class OneLeader(ClusterMachine):
    """An election in which each member picks the lowest name among its active members."""

    nodes = 5
    kinds = ("isolated", "halves")

    def leaders(self) -> set[str]:
        """Return the members that consider themselves the leader."""
        running = self.simulation.processes
        return {name for name, process in running.items() if name == min(process.active_names())}

    @invariant()
    def there_is_one(self) -> None:
        """Check after every step that there is at most one leader."""
        if self.simulation.processes:
            leaders = self.leaders()
            assert len(leaders) <= 1, f"{sorted(leaders)} lead"


TestOneLeader = OneLeader.TestCase
TestOneLeader.settings = settings(
    max_examples=100,
    stateful_step_count=15,
    deadline=None,
    phases=(Phase.generate, Phase.shrink),
    suppress_health_check=list(HealthCheck),
)
