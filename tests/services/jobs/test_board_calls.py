"""What the board does with the program's calls, and what it tells the program.

``Ranked("ab")`` has the members a and b, of which a is the preferred runner.
"""

import attrs
import pytest

from tests.clocks import START
from tests.services.jobs.ranked import (
    CLAIMING,
    KEY,
    LEASED,
    NAME,
    NEWS,
    OFFERING,
    ONCE,
    PERIODIC,
    PLAIN,
    RUNNING,
    TAGGED,
    WORKER,
    Ranked,
)
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.services._jobs import archive
from trio_gossip.services._jobs import board as board_module
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import JobRecord, Mark
from trio_gossip.services._jobs.wire import DONE, FOLLOWED, NO_PERIOD, PRESENT


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(PLAIN, PERIODIC, id="periodic after singleton"),
        pytest.param(PERIODIC, PLAIN, id="singleton after periodic"),
        pytest.param(PLAIN, ONCE, id="once after singleton"),
        pytest.param(ONCE, PLAIN, id="singleton after once"),
    ],
)
def test_a_call_of_another_kind_is_refused_until_the_first_has_ended(first, second):
    board = Ranked("a")["a"]
    job = board.offer(first, START)
    with pytest.raises(LocalProtocolError, match="already has a call"):
        board.offer(second, START)
    board.withdraw(job)
    assert board.offer(second, START).spec == second


@pytest.mark.parametrize(
    "order", [1, -1], ids=["the stricter call is second", "the stricter call is first"]
)
def test_two_calls_share_a_job_with_the_larger_majority(order):
    board, strict = Ranked("a")["a"], attrs.evolve(LEASED, voters="role=voter")
    first, second = (board.offer(spec, START) for spec in (PLAIN, strict)[::order])
    assert first is second
    assert (first.calls, first.spec) == (2, strict)


def test_a_job_that_has_returned_is_not_displaced_before_it_is_released(monkeypatch):
    monkeypatch.setattr(board_module, "ROWS_MAX", 1)
    world = Ranked("a")
    world["a"].withdraw(world.call(PLAIN, "a"), is_done=True)
    with pytest.raises(LocalProtocolError, match="at most 1 jobs"):
        world["a"].offer(JobSpec("other"), world.now)


def test_a_displaced_job_leaves_no_entry_although_it_has_just_changed(monkeypatch):
    monkeypatch.setattr(board_module, "ROWS_MAX", 1)
    world = Ranked("a")
    board = world["a"]
    board.withdraw(board.offer(PLAIN, world.now), is_done=True)
    other = world.call(JobSpec("other"), "a")
    assert list(board.tables.own) == [other.name]


@pytest.mark.parametrize("is_done", [True, False], ids=["returned", "not returned"])
def test_a_job_without_calls_is_dropped_on_release_unless_it_has_returned(is_done):
    world = Ranked("ab")
    job = world.call(PLAIN, "a")
    world.call(PLAIN, "b")
    world["a"].withdraw(job, is_done=is_done)
    world.exchange()
    # The claim outlasts the call, until the job is released.
    assert world.running() == "a"
    world["a"].release(job)
    world.exchange()
    assert (NAME in world["a"].jobs) == is_done
    assert world.running() == ("" if is_done else "b")


def test_a_job_that_has_returned_stays_so_on_a_member_that_has_left():
    world = Ranked("a")
    world.change("a", **WORKER)
    job = world.call(TAGGED, "a")
    world["a"].withdraw(job, is_done=True)
    world["a"].release(job)
    # A member that has left is missing from its own view.
    world.show("a", "")
    world.exchange()
    assert job.offered


def test_a_call_waits_for_the_thread_of_an_earlier_call():
    world = Ranked("a")
    world["a"].set_blocked(NAME, is_blocked=True)
    job = world.call(PLAIN, "a")
    assert not job.is_running
    world["a"].set_blocked(NAME, is_blocked=False)
    world.exchange()
    assert job.is_running


def test_a_member_that_is_not_ready_starts_no_job():
    world = Ranked("a")
    world["a"].set_readiness(is_ready=False)
    assert not world.call(PLAIN, "a").is_running


@pytest.mark.parametrize(
    ("spec", "is_running"),
    [
        pytest.param(ONCE, False, id="once"),
        pytest.param(PLAIN, True, id="singleton"),
    ],
)
def test_a_success_ends_only_a_once_only_job(spec, is_running):
    world = Ranked("a")
    world["a"].tables.learn(NAME, JobRecord(is_done=True))
    assert world.call(spec, "a").is_running is is_running


@pytest.mark.parametrize(
    ("holders", "is_kept"),
    [
        pytest.param("a", True, id="a job of this member"),
        pytest.param("b", True, id="a job of another member"),
        pytest.param("", False, id="a job of no member"),
    ],
)
def test_the_limit_on_records_spares_the_jobs_of_any_member(monkeypatch, holders, is_kept):
    monkeypatch.setattr(archive, "SPARE_RECORDS_MAX", 0)
    world = Ranked("ab")
    for name in holders:
        world.call(PERIODIC, name)
    world["a"].records.merge(NAME, NEWS)
    assert (NAME in world["a"].records.held) is is_kept


def test_a_member_bequeaths_its_records_once_when_it_closes():
    world = Ranked("ab")
    world["a"].tables.learn(NAME, JobRecord(is_done=True))
    # Only the change from open to closed gives the peer something to receive.
    for is_open, unsent in ((True, 0), (False, 1), (False, 0)):
        world["a"].set_readiness(is_open=is_open)
        assert world["a"].tables.unsent() == [unsent]
        world.exchange()


@pytest.mark.parametrize(
    ("entries", "given_up", "first_token"),
    [
        pytest.param([(CLAIMING, 5)], 0, 0, id="a claim is no run"),
        pytest.param([(RUNNING, 5), (RUNNING, 7)], 0, 5, id="no runner gave up"),
        pytest.param([(RUNNING, 5), (RUNNING, 7)], 6, 7, id="the first runner gave up"),
    ],
)
def test_attempts_count_from_the_first_runner_that_has_not_given_up(entries, given_up, first_token):
    """Each entry is flags and a token. Runners with tokens up to ``given_up`` have given up."""
    world = Ranked("ab")
    world["b"].tables.learn(NAME, JobRecord(given_up=given_up))
    job = world["b"].offer(ONCE, world.now)
    for flags, token in entries:
        world.pose("a", flags, token)
        world.talk("a", "b")
    assert job.first_token == first_token


@pytest.mark.parametrize("has_given_up", [True, False], ids=["given up", "not given up"])
def test_the_next_call_counts_attempts_anew_only_if_the_last_has_given_up(has_given_up):
    world = Ranked("a")
    board, job = world["a"], world.call(ONCE, "a")
    if has_given_up:
        board.write(job, JobRecord(given_up=board.next_serial()))
    board.withdraw(job)
    assert board.offer(ONCE, world.now).first_token == (0 if has_given_up else job.token)


@pytest.mark.parametrize(
    ("flags", "period", "is_followed"),
    [
        pytest.param(PRESENT, FOLLOWED, True, id="the peer follows it"),
        pytest.param(PRESENT, NO_PERIOD, False, id="the peer does not follow it"),
        pytest.param(0, FOLLOWED, False, id="the peer does not have the job"),
    ],
)
def test_a_schedule_is_followed_if_a_member_with_the_job_follows_it(flags, period, is_followed):
    world = Ranked("ab")
    world["b"].tables.learn(NAME, JobRecord(mark=Mark(serial=1, origin=1)))
    job = world.call(PERIODIC, "a")
    world.pose("b", flags, period=period)
    world.exchange()
    assert job.is_followed is is_followed
    assert world["a"].tables.own[NAME][1].period == (FOLLOWED if is_followed else NO_PERIOD)


@pytest.mark.parametrize(
    ("spec", "expected"),
    [(PLAIN, ""), (PERIODIC, "a"), (ONCE, "ab")],
    ids=["singleton", "periodic", "once"],
)
def test_a_changed_record_wakes_a_periodic_runner_and_all_once_only_calls(spec, expected):
    world = Ranked("abc")
    jobs = {name: world.call(spec, name) for name in "ab"}
    world.notified.clear()
    world["c"].tables.publish(NAME, NEWS)
    world.exchange()
    assert world.notified == {jobs[name] for name in expected}


@pytest.mark.parametrize(("timeout", "is_woken"), [(None, False), (5, True)])
def test_a_first_runner_with_a_known_token_wakes_only_a_standby_with_a_timeout(timeout, is_woken):
    world = Ranked("ab")
    world.pose("a", OFFERING, 1)
    job = world.call(attrs.evolve(ONCE, timeout=timeout), "b")
    world.notified.clear()
    world.pose("a", RUNNING, 1)
    world.exchange()
    assert (job in world.notified) is is_woken


def test_a_call_is_woken_when_its_job_starts():
    world = Ranked("a")
    assert world.call(PLAIN, "a") in world.notified


OBSTACLES = {
    "none": (PLAIN, 0, None),
    "majority": (JobSpec(KEY, majority_of=5), 0, "a majority: 3 members must be alive, and 2 are"),
    "voters": (
        JobSpec(KEY, majority_of=3, voters="role=voter"),
        0,
        "a majority: 2 members with the tag role=voter must be alive, and 0 are",
    ),
    "claimed elsewhere": (JobSpec(KEY, majority_of=5), CLAIMING, None),
    "returned elsewhere": (JobSpec(KEY, majority_of=5), OFFERING | DONE, None),
    "tag": (TAGGED, 0, "a member with the tag role=worker to offer it"),
}


@pytest.mark.parametrize(("spec", "flags", "obstacle"), OBSTACLES.values(), ids=OBSTACLES)
def test_an_obstacle_is_an_option_that_keeps_all_members_from_running_a_job(spec, flags, obstacle):
    world = Ranked("ab")
    world.pose("b", flags)
    world.exchange()
    assert world["a"].obstacle(world["a"].offer(spec, world.now)) == obstacle


def test_a_missing_tag_is_no_obstacle_if_another_member_offers_the_job():
    world = Ranked("ab")
    world.change("b", **WORKER)
    world["b"].offer(TAGGED, world.now)
    world["b"].decide(world.now)
    world.talk("a", "b")
    assert world["a"].obstacle(world["a"].offer(TAGGED, world.now)) is None


def test_a_job_that_runs_or_has_returned_here_has_no_obstacle():
    world = Ranked("ab")
    board, job = world["a"], world.call(LEASED, "a")
    # The majority is lost, which is an obstacle only while the job waits to run.
    world.fail("b")
    assert board.obstacle(job) is None
    board.release(job)
    assert board.obstacle(job) is not None
    board.withdraw(job, is_done=True)
    assert board.obstacle(job) is None
