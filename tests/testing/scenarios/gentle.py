"""The check of whether a scenario has only mild faults."""

from trio_gossip.testing import KINDS, Scenario


def is_gentle(scenario: Scenario) -> bool:
    """Return whether all steps are mild, so that none excuses a false positive."""
    return all(KINDS[step.kind].is_mild for step in scenario.steps)
