"""Random histories of the sans-IO model, in which every promise and its opposite must hold."""

import pytest

from tests.services.jobs.model.builds import Build
from tests.services.jobs.model.current import PREVIOUS, CurrentProgram, PreviousProgram
from tests.services.jobs.model.history import History
from tests.services.jobs.model.released import RELEASED, ReleasedProgram

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return Build.of_version(ReleasedProgram, RELEASED, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def previous(tmp_path_factory):
    return Build.of_version(PreviousProgram, PREVIOUS, tmp_path_factory.mktemp("previous"))


@pytest.mark.history(16)
def test_every_promise_and_its_opposite_holds(gossip_seed, released, previous):
    history = History(gossip_seed, Build(CurrentProgram), released, previous)
    assert dict(history.play().faults) == {}, history.steps


def test_a_run_that_a_pause_has_delayed_keeps_its_old_token():
    history = History(1798884250486, Build(CurrentProgram), None)
    assert dict(history.play().faults) == {}
    tokens = [run.token for run in history.ledger.runs[history.works[2]]]
    assert tokens != sorted(tokens)


def test_members_that_start_together_use_no_relay_on_a_healthy_network():
    """A runner that seems to need relays would give up its jobs."""
    histories = [History(seed, Build(CurrentProgram), None) for seed in range(0, 40, 4)]
    peers = []
    for world in [each.world for each in histories if not each.world.loss]:
        world.run_for(25)
        for process in world.processes.values():
            peers += process.program.board.tables.peers.values()
    assert len(peers) >= 100
    assert not any(peer.link.is_relayed for peer in peers)


@pytest.mark.parametrize(("seed", "seconds"), [(0, 5), (4, 20), (8, 100)])
def test_a_job_leaves_a_member_that_needs_relays_once_and_returns_afterwards(seed, seconds):
    history = History(seed, Build(CurrentProgram), None)
    history.world.loss, work = 0.0, history.works[0]
    history.world.run_for(25)
    history.detour(owner := history.runner(work), seconds)
    assert history.runner(work) != owner
    history.calm()
    assert dict(history.ledger.faults) == {}
    assert [run.process.name == owner for run in history.ledger.runs[work]] == [True, False, True]


def test_the_model_finds_the_faults_of_the_last_release(released):
    found = {kind for seed in range(3) for kind in History(seed, released, released).play().faults}
    assert found >= {"two runners", "period lost silently", "once-only job ran again"}
