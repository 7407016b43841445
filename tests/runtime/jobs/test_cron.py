"""Cron expressions, ``run_cron``, and the test kit's calendar."""

from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
import trio
from cronsim import CronSim

from trio_gossip import LocalProtocolError, current_job
from trio_gossip._runtime.jobs.cron import Cron, describe_schedule

BERLIN = ZoneInfo("Europe/Berlin")
DAY = 86_400


def microseconds(*fields):
    return round(datetime(*fields, tzinfo=UTC).timestamp()) * 10**6


def times(schedule, start, count):
    found = [start]
    while len(found) <= count:
        found.append(schedule.after(found[-1]))
    return found[1:]


def texts(found, zone=BERLIN):
    return [f"{datetime.fromtimestamp(each / 1e6, zone):%d %H:%M:%S%z}"[:-2] for each in found]


@pytest.mark.parametrize(
    ("expression", "start", "expected"),
    [
        ("30 2 * * *", (2025, 3, 29), ["29 02:30:00+01", "30 03:00:00+02", "31 02:30:00+02"]),
        ("30 2 * * *", (2025, 10, 25), ["25 02:30:00+02", "26 02:30:00+02", "27 02:30:00+01"]),
        ("5 30 2 * * *", (2025, 3, 29), ["29 02:30:05+01", "30 03:00:05+02", "31 02:30:05+02"]),
        ("5 30 2 * * *", (2025, 10, 26), ["26 02:30:05+02", "27 02:30:05+01"]),
        ("30 2 * * *", (2025, 10, 26, 1, 10), ["27 02:30:00+01"]),
        ("30 * * * *", (2025, 10, 26), ["26 02:30:00+02", "26 02:30:00+01", "26 03:30:00+01"]),
        ("*/25 * * * * *", (2025, 1, 1, 0, 0, 25), ["01 01:00:50+01", "01 01:01:00+01"]),
        ("0 3 * * mon", (2025, 1, 1), ["06 03:00:00+01", "13 03:00:00+01"]),
    ],
)
def test_the_times_of_an_expression(expression, start, expected):
    schedule = Cron(expression, "Europe/Berlin")
    assert texts(times(schedule, microseconds(*start), len(expected))) == expected


@pytest.mark.long
@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"])
@pytest.mark.parametrize("expression", ["0 0 * * *", "15 2 * * *", "30 23 * * *"])
def test_a_daily_job_runs_once_on_every_day_of_a_year_from_wherever_it_is_asked(expression, zone):
    found = times(Cron(expression, zone), microseconds(2025, 1, 1), 365)
    days = [datetime.fromtimestamp(each / 1e6, ZoneInfo(zone)).date() for each in found]
    assert days == [days[0] + timedelta(days=number) for number in range(365)]
    for before, after in pairwise(found):
        for minutes in (0, 20, 50, 80) if after - before != DAY * 10**6 else (0,):
            assert Cron(expression, zone).after(before + minutes * 60 * 10**6) == after


def test_the_latest_period_of_an_irregular_schedule_is_found_over_years():
    schedule, start = Cron("0,7 3 * * MON,TUE", "UTC"), microseconds(2020, 1, 1)
    latest = schedule.latest(start, microseconds(2025, 1, 5))
    assert texts([latest], UTC) == ["31 03:07:00+00"]
    assert schedule.latest(latest, microseconds(2025, 1, 5)) is None


@pytest.mark.parametrize(
    ("expression", "options", "error", "text"),
    [
        ("61 * * * *", {}, LocalProtocolError, "bad minute"),
        ("0 3 * * * * * *", {}, LocalProtocolError, "it has 8 fields"),
        ("* * */20 * 1L", {}, LocalProtocolError, "no date matches"),
        (60, {}, TypeError, "is text"),
        *[
            ("* * * * *", {"tz": zone}, LocalProtocolError, "unknown time zone")
            for zone in ("Mars/Olympus", "", "../etc/passwd", "Europe", "a\0")
        ],
        ("* * * * *", {"tz": None}, TypeError, "tz must be"),
        ("* * * * *", {"timeout": 0}, LocalProtocolError, "more than 0"),
        ("* * * * *", {"timeout": "5"}, TypeError, "must be a number"),
        ("* * * * *", {"catch_up": float("nan")}, LocalProtocolError, "at least 0"),
        ("* * * * *", {"catch_up": True}, TypeError, "must be a number"),
    ],
)
async def test_a_bad_argument_raises_at_the_call(gossip_network, expression, options, error, text):
    async with gossip_network.cluster("a") as a:
        with pytest.raises(error, match=text):
            await a.run_cron("job", expression, trio.sleep, 0, **options)
        assert a.jobs() == []


class Nightly:
    def __init__(self, network, seconds=0):
        self.network, self.seconds, self.runs = network, seconds, []

    async def run(self):
        assert self.network.date.timestamp() == pytest.approx(current_job().period, abs=1)
        await trio.sleep(self.seconds)
        self.runs.append(f"{datetime.fromtimestamp(current_job().period, BERLIN):%d %H:%M}")

    def offer(self, nursery, members, expression):
        for member in members:
            nursery.start_soon(partial(member.run_cron, tz=BERLIN), "job", expression, self.run)


@pytest.mark.long
@pytest.mark.parametrize("wire", ["native", "memberlist"])
async def test_a_week_of_a_daily_job_takes_little_virtual_time(gossip_network, caplog, wire):
    gossip_network.set_date(datetime(2025, 3, 27, 12))
    nightly = Nightly(gossip_network, seconds=5)
    async with gossip_network.clusters(*"abc", wire=wire) as members:
        async with trio.open_nursery() as nursery:
            nightly.offer(nursery, members, "30 2 * * *")
            await gossip_network.run_calendar(7 * DAY)
            nursery.cancel_scope.cancel()
        assert f"{gossip_network.date + timedelta(seconds=1):%d %H:%M}" == "03 12:00"
    days = ["28 02:30", "29 02:30", "30 03:00", "31 02:30", "01 02:30", "02 02:30", "03 02:30"]
    assert nightly.runs == days
    assert trio.current_time() < 120
    assert [each.message for each in caplog.records if each.levelname == "WARNING"] == []


@pytest.mark.long
async def test_a_deploy_changes_the_schedule_without_an_extra_run(gossip_network, three, nursery):
    gossip_network.set_date(datetime(2025, 1, 1, 12, tzinfo=BERLIN))
    nightly = Nightly(gossip_network)
    three[0].shared.set("flag", b"on")
    async with trio.open_nursery() as old:
        nightly.offer(old, three[1:], "0 3 * * *")
        await gossip_network.run_calendar(DAY)
        nightly.offer(nursery, three[:1], "0 4 * * *")
        await trio.sleep(1)
        old.cancel_scope.cancel()
    await gossip_network.run_calendar(2 * DAY)
    assert nightly.runs == ["02 03:00", "03 04:00", "04 04:00"]
    assert three[2].jobs()[0].next_due == datetime(2025, 1, 5, 4, tzinfo=BERLIN).timestamp()
    assert three[2].shared.get("flag") == b"on"


async def test_the_date_must_be_a_datetime(gossip_network):
    with pytest.raises(TypeError, match="must be a datetime, not str"):
        gossip_network.set_date("2030-01-01")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        *[("@daily", "0 0 * * *"), (" @Weekly\r\n", "0 0 * * 0"), ("@annually", "0 0 1 1 *")],
        *[("0 3 ? * MON", "0 3 * * 1"), ("0 3 15 * ?", "0 3 15 * *")],
        *[("0 3 * * sat-sun", "0 3 * * 0,6"), ("0 3 * * WED,FRI-MON", "0 3 * * 0,1,3,5,6")],
        *[("0 15 10 ? * MON-FRI", "15 10 * * 1-5"), ("0 0/5 14 * * ?", "*/5 14 * * *")],  # Quartz
        *[("0 15 10 ? * 6L *", "15 10 * * 5L"), ("0 15 10 ? * FRIL", "15 10 * * 5L")],
        *[("0 18 ? * 2-6 *", "0 18 * * 1-5"), ("cron(0 8 1 * ? *)", "0 8 1 * *")],  # EventBridge
        *[("0 9 ? * 2#1 *", "0 9 * * 1#1"), ("0 3 * * ? *", "0 3 * * *")],
        *[("0 0 9 ? * 2/2 *", "0 9 * * 1,3,5"), ("0 3 * * 7-1", "0 3 * * 0,1")],
        *[("0 22-1 ? * * *", "0 0,1,22,23 * * *"), ("0 0 30-1 NOV-JAN *", "0 0 1,30,31 1,11,12 *")],
    ],
)
def test_an_expression_from_elsewhere_means_what_it_does_there(typed, meant):
    start = microseconds(2030, 1, 1)
    assert times(Cron(typed, "UTC"), start, 30) == times(Cron(meant, "UTC"), start, 30)


@pytest.mark.parametrize("prefix", ["CRON_TZ=Europe/Berlin", 'TZ="Europe/Berlin"'])
@pytest.mark.parametrize("zone", ["UTC", BERLIN])
def test_an_expression_may_name_its_zone(prefix, zone):
    assert Cron(f"{prefix} @daily", zone).id == Cron("0 0 * * *", BERLIN).id


def test_the_byte_order_mark_of_a_file_is_ignored():
    assert Cron("\ufeff0 3 * * *\r\n", "UTC").id == Cron("0 3 * * *", "UTC").id


@pytest.mark.parametrize(
    ("expression", "cause"),
    [
        *[("0 3 * *", "it has 4 fields"), ("@reboot", "run_once"), ("@dayly", "@daily")],
        *[("@every 5m", "add_every"), ("rate(5 minutes)", "add_every")],
        *[("0 3 * * ? 2031", "year"), ("0 0 3 ? * 2", "write MON to SUN")],
        *[("0 3 ? * 0 *", "1 for Sunday"), ("0 0 3 15W * ?", "only L and LW")],
        *[("CRON_TZ=Asia/Tokyo 0 3 * * *", "another time zone")],
        *[("0 3 * * MON, TUE", "of six fields"), ("0 24-2 * * *", "bad hour")],
        *[("0 3 * * FRI-SUM", "bad day-of-week"), ("0 FRI-MON * * *", "bad hour")],
    ],
)
def test_a_refusal_names_the_cause(expression, cause):
    with pytest.raises(LocalProtocolError, match=cause):
        Cron(expression, BERLIN)


@pytest.mark.parametrize(
    ("expression", "cause"),
    [
        *[(text, "exceeds") for text in ("*/90 * * * *", "0 */48 * * *", "*/61 * * * * *")],
        # These resemble Debian's idiom, but the step would add the 1st, or is in another place.
        *[(f"0 9 {days} * MON", "exceeds") for days in ("*/100", "*/100,8-14", "*/100,15-21")],
        *[("0 9 */100,1-31/40 * MON", "the step 40"), ("*/90,1 * * * *", "the step 90")],
        *[(text, "MON#1") for text in ("0 0 9 1-7 * MON", "0 0 9 13 * FRI *", "0 0 9 L * 1-5")],
        ("cron(0 9 1-7 * MON *)", "MON#1"),
        *[(text, "list the days") for text in ("0 0 9 * * */2", "0 0 9 1-7 * */7")],
    ],
)
async def test_an_expression_that_could_run_at_other_times_than_meant_is_refused(
    gossip_network, expression, cause
):
    async with gossip_network.cluster("a") as a:
        with pytest.raises(LocalProtocolError, match=cause):
            a.add_cron("job", expression, trio.sleep, 0)
        with trio.fail_after(1), pytest.raises(LocalProtocolError, match=cause):
            await a.run_cron("job", expression, trio.sleep, 0)
        assert a.jobs() == []


@pytest.mark.parametrize(
    ("expression", "days"),
    [
        *[("0 9 */100,1-7 * MON", [4]), ("0 9 */32,01-07 * 1", [4]), ("0 9 1-7 * */7", [3])],
        *[("0 9 2,15 * FRI", [1, 2, 8, 15, 22, 29]), ("0 0 9 */2 * MON", [11, 25])],
        *[("0 0 9 * * MON#1", [4]), ("0 0 9 2,15 * ?", [2, 15]), ("0 0 9 2 * */1", [2])],
    ],
)
def test_the_two_day_fields_combine_as_in_debians_cron(expression, days):
    found = times(Cron(expression, "UTC"), microseconds(2030, 3, 1), len(days) + 1)
    dates = [datetime.fromtimestamp(time / 1e6, UTC) for time in found]
    assert [date.day for date in dates if date.month == 3] == days


def test_a_schedule_is_described_from_its_text():
    assert describe_schedule(Cron("@daily", BERLIN).text) == ("At 00:00 every day", "Europe/Berlin")
    assert describe_schedule(Cron("0 3 * * SAT-SUN", "UTC").text)[0].count("Sunday") == 1
    found = [describe_schedule(text)[0] for text in ("250000", "60000000", "7200000000", "x y")]
    assert found == ["Every 0.25 seconds", "Every minute", "Every 2 hours", None]


@pytest.mark.parametrize(
    ("expression", "words"),
    [
        ("*/2 * * * * *", "Every 2 seconds"),
        ("0/30 * * * * ?", "Every 30 seconds"),
        ("*/1 * * * * *", "Every second"),
        ("*/5 * * * *", "Every 5 minutes"),
        ("0-59/20 * * * *", "Every 20 minutes"),
        ("0 */15 * * * *", "Every 15 minutes"),
    ],
)
def test_a_lone_step_that_divides_sixty_is_described_as_an_interval(expression, words):
    assert describe_schedule(Cron(expression, BERLIN).text) == (words, "Europe/Berlin")


@pytest.mark.parametrize(
    "expression",
    [
        "*/7 * * * *",
        "*/45 * * * * *",
        "*/5 9 * * *",
        "*/5 * * * MON",
        "3/5 * * * *",
        "1,*/5 * * * *",
        "30 */5 * * * *",
        "*/2 */5 * * * *",
        "0 */2 * * *",
    ],
)
def test_any_other_step_keeps_the_words_of_cronsim(expression):
    words = CronSim(expression, datetime(2030, 1, 1, tzinfo=BERLIN)).explain()
    assert describe_schedule(Cron(expression, BERLIN).text) == (words, "Europe/Berlin")


@pytest.mark.parametrize(
    ("expression", "old", "new", "period", "expected"),
    [
        ("0 3 * * MON", "UTC", "Asia/Tokyo", (2030, 1, 7, 3), (2030, 1, 6, 18)),
        ("0 3 * * *", "UTC", "Etc/UTC", (2030, 1, 7, 3), (2030, 1, 7, 3)),
        ("5,35 0 3 * * *", "UTC", BERLIN, (2030, 1, 7, 3, 0, 35), (2030, 1, 7, 2, 0, 35)),
        # Berlin skips 02:30 on March 30, and repeats it on October 26.
        ("30 2 * * *", BERLIN, "UTC", (2025, 3, 30, 1), (2025, 3, 30, 2, 30)),
        ("30 2 * * *", "UTC", BERLIN, (2025, 3, 30, 2, 30), (2025, 3, 30, 1)),
        ("30 2 * * *", "UTC", BERLIN, (2025, 10, 26, 2, 30), (2025, 10, 26, 0, 30)),
    ],
)
def test_a_period_keeps_its_date_and_time_of_day_in_another_zone(
    expression, old, new, period, expected
):
    found = Cron(expression, new).counterpart(microseconds(*period), Cron(expression, old).text)
    assert found == microseconds(*expected)


@pytest.mark.parametrize(
    "expression", ["* * * * *", "0 */6 * * *", "*/5 9-17 * * *", "0 0/1 * * *"]
)
def test_a_rhythm_follows_the_clock_in_another_zone(expression):
    text = Cron(expression, "UTC").text
    assert Cron(expression, BERLIN).counterpart(microseconds(2030, 1, 1, 12), text) is None


@pytest.mark.parametrize(
    "text", ["", "60000000", "'0 4 * * * UTC'", "'0 3 * * * Nowhere'", "'0 3 * * * ../UTC'"]
)
def test_another_expression_or_an_unknown_zone_has_no_counterpart(text):
    assert Cron("0 3 * * *", BERLIN).counterpart(microseconds(2030, 1, 1, 3), text) is None
