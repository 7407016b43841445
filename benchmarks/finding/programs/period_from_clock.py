"""Cron jobs: a report takes its period from the clock, and not from ``current_job().period``.

A run that catches up then writes a later period's report, and its own is missing. That takes a
pause that delays a run by more than the 5 s of a period.
"""

import trio

from finding.program import Faults, Program, promise
from finding.workload import send_requests, settles
from trio_gossip import current_job, open_member
from trio_gossip.testing import GossipNetwork

WORKERS = ("worker-1", "worker-2", "worker-3")
PERIOD_SECONDS = 5


def period_at(date):
    return int(date.timestamp()) // PERIOD_SECONDS * PERIOD_SECONDS


async def serve(run, name):
    database = run.database.connect(name)

    async def write_report():
        period = int(current_job().period) if run.fixed else period_at(run.network.date)
        sales = await database.select_all("sales")
        await database.insert("reports", period, len(sales))

    async with open_member(name, join=WORKERS, tags={"role": "till"}) as cluster:

        @cluster.answers_json("sell")
        async def sell(number):
            await database.insert("sales", number, value=True)

        schedule = f"*/{PERIOD_SECONDS} * * * * *"
        cluster.add_cron("report", schedule, write_report, catch_up=600, again=True)
        await trio.sleep_forever()


async def scenario(run):
    network = run.network
    reports = run.database.tables["reports"]
    async with (
        network.programs(lambda name: serve(run, name), *WORKERS),
        network.cluster("client", join=WORKERS) as client,
    ):
        assert await settles(lambda: bool(reports)), "the job has not started"

        async def sell(number):
            await client.ask_any_json("role=till", "sell", number, again=True, timeout=10)

        async with run.faults():
            requests = await send_requests(sell, count=30, gap=1)
        due = range(min(reports), period_at(network.date) + 1, PERIOD_SECONDS)
        await settles(lambda: reports.keys() >= set(due))
        missing = [period for period in due if period not in reports]
        promise(not missing, f"periods have no report: {missing}")
        requests.assert_most_succeeded()


async def witness(network, database):
    runner = await database.next_client("insert reports")
    await network.run_for(PERIOD_SECONDS - 1)
    with network.pause(runner):
        await network.run_for(8)


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("terminate", "pause", "lossy"),
        members=WORKERS,
        up_to={"terminate": 10, "pause": 9, "lossy": 0.2},
    ),
    scenario=scenario,
    witness=witness,
)
