from datetime import datetime

from trio_gossip import current_job

DAY = 24 * 3600


async def test_the_report_runs_once_each_night(gossip_network):
    periods = []

    async def report():
        periods.append(current_job().period)

    gossip_network.set_date(datetime.fromisoformat("2030-03-27 12:00Z"))
    async with gossip_network.clusters("a", "b", "c") as members:
        for each in members:
            each.add_cron("report", "30 2 * * *", report, tz="Europe/Berlin")
        await gossip_network.run_calendar(7 * DAY)  # The clocks change on March 31.
    assert len(periods) == len(set(periods)) == 7
