"""Random histories of the sans-IO model, in which every promise and its opposite must hold."""

import pytest

from tests.services.jobs.model.builds import Build
from tests.services.jobs.model.history import PERIOD, WORKERS, WORKS, History
from tests.services.jobs.model.program import WAIT_SECONDS
from trio_gossip.services._jobs.hosts import Hosts
from trio_gossip.services._jobs.reminders import Reminders
from trio_gossip.services._jobs.tables import PeerOutbox, Tables

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def previous(tmp_path_factory):
    return Build.previous(tmp_path_factory.mktemp("previous"))


@pytest.mark.history(16)
def test_every_promise_and_its_opposite_holds(gossip_seed, previous):
    history = History(gossip_seed, Build(), previous)
    assert dict(history.play().faults) == {}, history.steps


def test_a_run_that_a_pause_has_delayed_keeps_its_old_token():
    history = History(0, Build())
    world, tick = history.world, history.works[2]
    world.loss = 0.0
    world.run_for(25)
    runner = world.processes[history.runner(tick)]
    function = runner.program.function

    def pause_before_the_first_step(work, *arguments):
        if work is tick:
            runner.program.function = function
            runner.pause()
            yield 0
        return (yield from function(work, *arguments))

    runner.program.function = pause_before_the_first_step
    world.run_for(35)
    runner.resume()
    world.run_for(25)
    assert dict(history.ledger.faults) == {}
    tokens = [run.token for run in history.ledger.runs[tick]]
    assert tokens != sorted(tokens)


def test_members_that_start_together_use_no_relay_on_a_healthy_network():
    """A runner that seems to need relays would give up its jobs."""
    histories = [History(seed, Build()) for seed in range(0, 40, 4)]
    peers = []
    for world in [each.world for each in histories if not each.world.loss]:
        world.run_for(25)
        for process in world.processes.values():
            peers += process.program.board.tables.peers.values()
    assert len(peers) >= 100
    assert not any(peer.link.is_relayed for peer in peers)


@pytest.mark.parametrize(("seed", "seconds"), [(0, 5), (4, 20), (8, 100)])
def test_a_job_leaves_a_member_that_needs_relays_once_and_returns_afterwards(seed, seconds):
    history = History(seed, Build())
    history.world.loss, work = 0.0, history.works[0]
    history.world.run_for(25)
    history.detour(owner := history.runner(work), seconds)
    assert history.runner(work) != owner
    history.calm()
    assert dict(history.ledger.faults) == {}
    assert [run.process.name == owner for run in history.ledger.runs[work]] == [True, False, True]


def with_a_runner_cut_off(seed, seconds):
    """Return a history in which a runner and an agent are cut off, and that runner's name."""
    history = History(seed, Build())
    history.world.run_for(25)
    runner = history.runner(history.works[0])
    history.cut_off([runner, "a1"], seconds)
    return history, runner


def hosts_of_runs(history):
    return {run.process.name for run in history.ledger.active(history.works[0])}


@pytest.mark.history(4)
def test_only_the_larger_side_of_a_split_runs_a_job(gossip_seed):
    history, runner = with_a_runner_cut_off(gossip_seed, 30)
    assert dict(history.ledger.faults) == {}
    (successor,) = hosts_of_runs(history)
    assert successor in set(WORKERS) - {runner}


def test_the_smaller_side_of_a_split_resumes_in_the_end():
    history, runner = with_a_runner_cut_off(0, WAIT_SECONDS + 40)
    assert runner in hosts_of_runs(history)


def test_the_model_notices_a_smaller_side_that_does_not_stop(monkeypatch):
    monkeypatch.setattr(Hosts, "stops", lambda self, job: False)
    history, _ = with_a_runner_cut_off(0, 30)
    assert "two runners" in history.ledger.faults


def after_a_power_cut(seed):
    """Return the faults of a power cut. With stores, up to two workers have lost the date."""
    history = History(seed, Build())
    world, ledger = history.world, history.ledger
    world.run_for(25)
    undated = history.shuffled(WORKERS)[: 0 if world.disks is None else seed // 2 % 3]
    history.power_cut(undated)
    world.run_for(40)
    ledger.check_at_rest(history.works)
    for work in [work for work in history.works if work.period_us]:
        assert ledger.runs[work][-1].process.name not in undated
    end = world.now
    world.run_for(120 if ledger.waiting else 25)
    ledger.check_returned()
    if world.disks is not None and not undated:
        for work in [work for work in history.works if work.period_us]:
            ledger.check_periods(work, PERIOD, end)
    return dict(ledger.faults)


@pytest.mark.history(12)
def test_hosts_that_boot_before_their_network_run_each_job_once(gossip_seed):
    assert after_a_power_cut(gossip_seed) == {}


@pytest.mark.slow
def test_the_model_notices_members_that_do_not_wait_for_their_network(monkeypatch):
    monkeypatch.setattr(Hosts, "wait_for_network", lambda self, until: None)
    assert "two runners" in after_a_power_cut(0)


def with_a_newcomer(seed, delay, build):
    """Return the faults of a small side that grows, and the jobs that its newcomer has run."""
    works = [work for work in WORKS if not work.majority_of]  # those do not count hosts
    history = History(seed, Build(), works=works)
    history.world.run_for(25)
    newcomer = history.grow_small_side(delay, build)
    runs = [run for runs in history.ledger.runs.values() for run in runs]
    return dict(history.ledger.faults), {run.work.key for run in runs if run.process is newcomer}


@pytest.mark.history(2)
@pytest.mark.parametrize("delay", [0.5, 2.5, 4, 12])
@pytest.mark.parametrize("is_previous", [False, True], ids=["current", "previous"])
def test_a_newcomer_on_the_smaller_side_runs_no_job(gossip_seed, delay, is_previous, previous):
    assert with_a_newcomer(gossip_seed, delay, previous if is_previous else Build()) == ({}, set())


def test_the_model_notices_a_newcomer_that_starts_before_the_wait(monkeypatch):
    monkeypatch.setattr(Hosts, "absent_rivals", lambda self, peer: [])
    _, keys = with_a_newcomer(0, 2.5, Build())
    assert keys


def with_a_runner_that_dies_reporting(seed):
    history = History(seed, Build())
    history.world.loss = 0.0  # or nobody may hear of the success
    history.world.run_for(25)
    history.die_reporting()
    return dict(history.ledger.faults)


@pytest.mark.history(6)
def test_every_call_returns_although_the_runner_dies_while_it_reports(gossip_seed):
    assert with_a_runner_that_dies_reporting(gossip_seed) == {}


def test_the_model_notices_members_that_pass_no_success_on(monkeypatch):
    monkeypatch.setattr(Reminders, "note", lambda self, name: None)
    assert "once-only call still waits" in with_a_runner_that_dies_reporting(0)


def test_the_model_notices_members_that_send_no_records(monkeypatch):
    monkeypatch.setattr(PeerOutbox, "queue", lambda self, name, version: None)
    assert "once-only job ran again" in History(1, Build()).play(steps=3).faults


@pytest.mark.slow
def test_the_model_notices_members_that_ignore_each_others_entries(monkeypatch):
    monkeypatch.setattr(Tables, "_set", lambda self, peer, name, row: None)
    assert "two runners" in History(1, Build()).play(steps=0).faults
