"""A cron job whose next runner has another time zone."""

from datetime import UTC, datetime

import pytest

from trio_gossip import current_job

pytestmark = pytest.mark.long

HOUR = 3600
NEW_YORK = "America/New_York"


class Nights:
    """A job that notes the day and the time in UTC of each run. It is January 1, 01:00."""

    def __init__(self, network, expression="0 3 * * *"):
        self.runs, self.periods = [], []
        self._network = network
        self._expression = expression
        network.set_date(datetime(2030, 1, 1, 1, tzinfo=UTC))

    async def _work(self):
        self.runs.append(f"{self._network.date:%d %H:%M}")
        self.periods.append(current_job().period)

    def offer(self, member, zone):
        member.add_cron("bill", self._expression, self._work, tz=zone, sticky=True)

    async def live(self, zone, hours):
        """Run the only member, which has a store, for some hours."""
        async with self._network.cluster("a", store="gossip.db") as member:
            self.offer(member, zone)
            await self._network.run_for(10)
            await self._network.run_calendar(hours * HOUR)
            return member.jobs()[0]


@pytest.mark.parametrize(
    ("lives", "runs"),
    [
        pytest.param([("UTC", 4), (NEW_YORK, 30)], ["01 03:00", "02 08:00"], id="west"),
        pytest.param([(NEW_YORK, 10), ("UTC", 24)], ["01 08:00", "02 03:00"], id="east"),
        pytest.param(
            [("UTC", 25), (NEW_YORK, 8)], ["01 03:00", "02 08:00"], id="west, before both times"
        ),
        pytest.param(
            [(NEW_YORK, 28), ("UTC", 24)],
            ["01 08:00", "02 05:00", "03 03:00"],
            id="east, between the two times",
        ),
        pytest.param(
            [("UTC", 4), (NEW_YORK, 1), (NEW_YORK, 29)], ["01 03:00", "02 08:00"], id="restart"
        ),
        pytest.param(
            [("UTC", 4), (NEW_YORK, 1), ("UTC", 29)], ["01 03:00", "02 03:00"], id="and back"
        ),
    ],
)
async def test_each_night_has_one_run_if_a_restart_changes_the_zone(
    gossip_network, caplog, lives, runs
):
    nights = Nights(gossip_network)
    for zone, hours in lives:
        await nights.live(zone, hours)
    assert nights.runs == runs
    assert "the job 'bill'" not in caplog.text, "nothing is missed or skipped"


async def test_the_status_shows_the_next_night_in_the_new_zone(gossip_network):
    nights = Nights(gossip_network)
    await nights.live("UTC", 4)
    status = await nights.live(NEW_YORK, 5)
    assert (status.zone, status.overdue_seconds) == (NEW_YORK, 0)
    assert status.next_due == datetime(2030, 1, 2, 8, tzinfo=UTC).timestamp()


async def test_a_night_that_passes_in_an_outage_is_still_reported(gossip_network, caplog):
    nights = Nights(gossip_network)
    await nights.live("UTC", 4)
    await gossip_network.run_calendar(30 * HOUR)
    await nights.live(NEW_YORK, 1)
    assert nights.runs == ["01 03:00"]
    (line,) = [line for line in caplog.messages if "missed" in line]
    assert "missed the period of 2030-01-02 08:00:00 UTC" in line


async def test_a_rolling_deploy_and_a_run_by_hand_do_not_repeat_the_night(gossip_network):
    nights = Nights(gossip_network)
    async with gossip_network.clusters("a", "b") as (a, b):
        nights.offer(a, "UTC")
        await gossip_network.run_calendar(4 * HOUR)
        nights.offer(b, NEW_YORK)
        await a.leave()
        await gossip_network.run_for(5)
        await b.trigger_job("bill")
        await gossip_network.run_calendar(30 * HOUR)
    assert nights.runs == ["01 03:00", "01 05:00", "02 08:00"]


async def test_a_time_that_a_new_zone_moves_before_the_last_run_is_reported(gossip_network, caplog):
    nights = Nights(gossip_network, "0 3,6 * * *")
    await nights.live(NEW_YORK, 8)
    await nights.live("UTC", 19)
    assert nights.runs == ["01 08:00", "02 03:00"]
    assert "the period of 2030-01-01 06:00:00 UTC was before the change" in caplog.text


async def test_a_job_for_every_minute_goes_on_after_a_change_of_zone(gossip_network):
    nights = Nights(gossip_network, "* * * * *")
    for zone in ("UTC", NEW_YORK, "Asia/Kolkata"):
        await nights.live(zone, 0.05)
    assert nights.runs == [f"01 01:0{minute}" for minute in range(1, 10)]
