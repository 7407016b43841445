"""Describe a run as a scenario, and play it with all checkers attached."""

from trio_gossip.testing import LinkFaults, Scenario, Step, play

SCENARIO = Scenario(
    about="one member is isolated for a while, and another crashes",
    seed=1,
    nodes=8,
    seconds=40.0,
    links=LinkFaults(loss=0.02, duplicate=0.01),
    steps=(
        Step(at=2.0, kind="broadcast", names=("n03",), amount=100),
        Step(at=5.0, kind="isolated", names=("n00",), seconds=15.0),
        Step(at=10.0, kind="crash", names=("n05",)),
    ),
)


def main() -> list[str]:
    """Play the scenario, and return a summary of the report."""
    report = play(SCENARIO)
    return [
        *report.lines(),
        f"done: {dict(report.applied)}",
        f"hit: {dict(report.injected)}",
        f"nothing to check: {', '.join(report.idle)}",
    ]


if __name__ == "__main__":
    print("\n".join(main()))
