"""The outcome of a once-only job reaches a call that its author has not told."""

import math

import attrs
import pytest

from tests.services.jobs.boards import Boards
from tests.services.jobs.ranked import NAME, RUNNING
from trio_gossip.services._jobs.record import JobRecord, Start
from trio_gossip.services._jobs.reminders import REMINDER_SECONDS
from trio_gossip.services._jobs.wire import DELETED, PRESENT, Row

SUCCESS = JobRecord(is_done=True, start=Start(1, 1))
GIVEN_UP = JobRecord(start=Start(1, 1), given_up=2)
outcomes = pytest.mark.parametrize("outcome", [SUCCESS, GIVEN_UP], ids=["success", "given up"])


class Told(Boards):
    """The member "w" has a call, and "runner" has told only "a" and "b" of a record."""

    def __init__(self, record, *, entry=PRESENT, runner_entry=RUNNING, **options):
        super().__init__("runner", "a", "b", "w", **options)
        self.boards["runner"].tables.write(NAME, Row(runner_entry, 0))
        self.set_entry(entry)
        self.boards["runner"].tables.publish(NAME, record)
        self.exchange(1, without=["w"])

    def set_entry(self, flags):
        self.boards["w"].tables.write(NAME, Row(flags, 0) if flags else DELETED)
        self.exchange(3, without=["runner"] if self.boards["a"].records.held else [])

    def wait(self, seconds):
        self.now += seconds
        self.exchange(2, without=["runner"])

    @property
    def heard(self):
        return self.boards["w"].records[NAME]


@outcomes
def test_a_call_hears_the_outcome_once_its_author_has_had_time_to_tell(outcome):
    world = Told(outcome)
    world.wait(REMINDER_SECONDS - 0.1)
    assert world.heard != outcome
    assert world.boards["a"].decide(world.now) == pytest.approx(world.now + 0.1, abs=0.01)
    world.wait(0.1)
    assert world.heard == outcome
    assert world.boards["a"].decide(world.now) == math.inf


@outcomes
@pytest.mark.parametrize("entry", [RUNNING, PRESENT], ids=["with a claim", "without"])
def test_a_call_hears_the_outcome_as_soon_as_the_runner_is_gone(outcome, entry):
    world = Told(outcome, runner_entry=entry)
    world.remove("runner")
    world.wait(0)
    assert world.heard == outcome


def test_a_call_hears_the_outcome_when_the_runner_restarts_under_its_name():
    world = Told(SUCCESS)
    world.members["runner"] = attrs.evolve(world.members["runner"], life=7)
    world.show("a", world.views["a"])
    world.wait(0)
    assert world.heard == SUCCESS


@pytest.mark.parametrize("next_to_end", "ab")
def test_the_news_does_not_depend_on_one_member_that_passes_it_on(next_to_end):
    world = Told(SUCCESS)
    world.remove("runner")
    world.remove(next_to_end)
    world.wait(0)
    assert world.heard == SUCCESS


def test_a_member_passes_the_outcome_on_before_it_leaves():
    world = Told(SUCCESS)
    world.boards["a"].set_readiness(is_open=False)
    assert any(world.boards["a"].tables.unsent())
    world.wait(0)
    assert world.heard == SUCCESS


def test_a_call_that_begins_after_the_runner_has_gone_hears_of_the_success():
    world = Told(SUCCESS, entry=0)
    world.remove("runner")
    world.wait(60)
    assert world.heard != SUCCESS
    world.set_entry(PRESENT)
    world.wait(REMINDER_SECONDS)
    assert world.heard.is_done


def test_a_member_passes_a_success_on_only_when_its_own_fetch_is_over():
    fetching = {NAME}
    world = Told(SUCCESS, is_fetching=fetching.__contains__)
    world.remove("runner")
    for _ in range(3):
        world.wait(REMINDER_SECONDS)
    assert world.heard != SUCCESS
    fetching.clear()
    world.wait(REMINDER_SECONDS)
    assert world.heard == SUCCESS


@outcomes
def test_nothing_is_sent_to_the_runner_or_to_a_call_that_has_ended(outcome):
    world = Told(outcome)
    world.set_entry(0)
    world.boards["a"].decide(world.now + REMINDER_SECONDS)
    assert not any(world.boards["a"].tables.unsent())


@pytest.mark.parametrize("given_up", [0, 2])
def test_a_job_whose_latest_attempt_is_open_has_no_outcome(given_up):
    world = Told(JobRecord(start=Start(3, 1), given_up=given_up))
    world.remove("runner")
    assert not any(world.boards["a"].tables.unsent())
