"""Periods and records in the exchange with releases that have no records, or no details in them."""

import attrs
import pytest

from tests.services.jobs.ranked import NAME, OFFERING, RUNNING, Ranked
from trio_gossip.services._jobs.record import TIME_MAX, JobRecord, Mark
from trio_gossip.services._jobs.wire import FOLLOWED, Period, encode, parse_untrusted


class WithoutRecords(Ranked):
    """The member "a", which has a record, and the member "b" of a release without records."""

    def __init__(self, record):
        super().__init__("ab")
        self["a"].tables.learn(NAME, record)

    def message(self, source, target):
        message = parse_untrusted(super().message(source, target))
        if source == "b":
            message = attrs.evolve(message, keeps_records=False, keeps_details=False, records={})
        return encode(message)

    def report(self, flags, period):
        """Let "b" show a period in its entry, and return the record that "a" then has."""
        self.pose("b", flags, period=period)
        self["b"].tables.learn(NAME, JobRecord(mark=Mark(period.start, 1, origin=period.serial)))
        self.deliver(self.message("b", "a"))
        return self["a"].records[NAME]

    def sent_periods(self):
        return [row.period for _, row in parse_untrusted(self.message("a", "b")).rows]


def begun(period, serial, **fields):
    return JobRecord(mark=Mark(period, serial, origin=serial), **fields)


@pytest.mark.parametrize(
    ("flags", "period", "position", "epoch"),
    [
        pytest.param(RUNNING, Period(60, 2000), 2000, 0, id="a later period"),
        pytest.param(RUNNING, Period(40, 500), 1000, 0, id="an outdated period"),
        pytest.param(RUNNING, Period(60, 500), 500, 60, id="an earlier period that was run later"),
        pytest.param(OFFERING, Period(60, 500), 1000, 0, id="the same from a standby"),
    ],
)
def test_a_runner_without_records_sets_a_schedule_back_only_after_a_wrong_clock(
    flags, period, position, epoch
):
    record = WithoutRecords(begun(1000, 50)).report(flags, period)
    assert (record.position, record.epoch) == (position, epoch)


def test_a_period_from_before_a_set_back_does_not_undo_it():
    world = WithoutRecords(begun(500, 60, epoch=60))
    assert world.report(OFFERING, Period(50, 1000)).position == 500


def test_a_period_beyond_the_latest_time_stays_out_of_the_record():
    world = WithoutRecords(begun(1000, 50))
    assert world.report(RUNNING, Period(60, TIME_MAX + 1)).position == 1000


@pytest.mark.parametrize(
    ("period", "corrections"), [(Period(40, 500), [Period(50, 1000)]), (Period(50, 1000), [])]
)
def test_a_release_without_records_gets_our_period_again_only_if_its_own_is_older(
    period, corrections
):
    world = WithoutRecords(begun(1000, 50))
    world.pose("a", OFFERING, period=FOLLOWED)
    world.talk(*"ab")
    world.report(OFFERING, period)
    assert world.sent_periods() == corrections


@pytest.mark.parametrize(
    ("start", "at", "shown"),
    [
        pytest.param(1000, 1500, Period(5000, 1000), id="on time"),
        pytest.param(1000, 2500, Period(999, 999), id="late"),
        pytest.param(1, 2500, Period(5000, 1), id="late, with no serial below its start"),
    ],
)
def test_a_late_attempt_does_not_make_a_release_without_records_forget_a_later_period(
    start, at, shown
):
    world = WithoutRecords(JobRecord(mark=Mark(start, 5000, origin=5000, at=at, due=2000)))
    world.pose("a", OFFERING, period=FOLLOWED)
    assert world.sent_periods() == [shown]


class WithoutDetails(Ranked):
    """Boards of which "b" announces a release whose records have no details."""

    def message(self, source, target):
        message = parse_untrusted(super().message(source, target))
        return encode(attrs.evolve(message, keeps_details=source != "b"))


@pytest.mark.parametrize("detail", [{"given_up": 9}, {"forgotten": 9}], ids=str)
def test_a_release_without_details_is_not_sent_a_record_that_it_cannot_keep(detail):
    world = WithoutDetails("ab")
    world["a"].tables.learn(NAME, JobRecord(5, **detail))
    world["b"].tables.publish(NAME, JobRecord(5, is_done=True))
    world.deliver(world.message("b", "a"))
    assert world["a"].tables.unsent() == [0]
