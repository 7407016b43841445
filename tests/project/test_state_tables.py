"""The tables of transitions in the docstrings name the same states as the enums in the code."""

import re

import pytest

from trio_gossip._process import gil
from trio_gossip._runtime import drain
from trio_gossip.engine._detector import probe_round, suspicion, tracker
from trio_gossip.services._finding import arrival, first_join, network_wait
from trio_gossip.services._jobs import hosts, job
from trio_gossip.services._rpc import admission
from trio_gossip.services._state import newcomer, unread

MACHINES = {
    admission: [*admission.AdmissionState],
    arrival: [*arrival.ArrivalStage],
    drain: [*drain.DrainState],
    first_join: [*first_join.StartStage],
    gil: [*gil.GilState],
    hosts: [*hosts.Side],
    job: [*job.JobPhase],
    network_wait: [*network_wait.NetworkStage],
    newcomer: [*newcomer.Acquaintance],
    probe_round: [*probe_round.RoundStep, *probe_round.RoundOutcome],
    tracker: [*suspicion.SuspicionStage],
    unread: [*unread.Awaited],
}
"""The states of each module that has both a table and an enum of them."""


def states_in_table(docstring):
    """Return the names in capitals in a table's first and last columns: state and next state."""
    [(rule, rows)] = re.findall(r"^( +-+(?: +-+)+)\n((?:.+\n)+)", docstring, re.MULTILINE)
    first, *_, last = re.finditer("-+", rule)
    cells = [f"{row[: first.end()]} {row[last.start() :]}" for row in rows.splitlines()]
    return set(re.findall(r"\b[A-Z][A-Z0-9_]+\b", " ".join(cells)))


@pytest.mark.parametrize("module", MACHINES, ids=lambda module: module.__name__)
def test_a_table_of_transitions_names_every_state_and_no_other(module):
    assert states_in_table(module.__doc__) == {state.name for state in MACHINES[module]}
