"""Streams: a client that retries an interrupted stream keeps the rows of its first attempt.

Its export then has rows twice. That takes a fault in the 20 ms of a stream, after its first row.
The workload has two exports, among many short calls.
"""

from contextlib import suppress

import trio

from finding.program import Faults, Program, promise
from finding.workload import send_requests
from trio_gossip import GossipError, open_member
from trio_gossip.testing import GossipNetwork

READERS = ("reader-1", "reader-2", "reader-3")
ACCOUNTS = range(10)
EXPORTS = (15, 35)
"""The numbers of the requests that export all accounts."""
ATTEMPTS = 5


async def serve(run, name):
    database = run.database.connect(name)
    async with open_member(name, join=READERS, tags={"role": "reader"}) as cluster:

        @cluster.answers_json("balance")
        async def balance(account):
            return await database.select("balances", account)

        @cluster.answers("export")
        async def export(_question):
            for account in ACCOUNTS:
                yield await database.select("statements", account)

        await trio.sleep_forever()


async def export(cluster, fixed):
    rows = []
    for _ in range(ATTEMPTS):
        if fixed:
            rows.clear()
        with suppress(GossipError):
            async with cluster.stream_any("role=reader", "export", timeout=5) as items:
                async for row in items:
                    rows.append(row)
            return rows
    raise TimeoutError("no reader has completed the export")


async def scenario(run):
    network = run.network
    statements = {account: f"statement {account}".encode() for account in ACCOUNTS}
    run.database.tables["statements"].update(statements)
    exports = []
    async with (
        network.programs(lambda name: serve(run, name), *READERS),
        network.cluster("office", join=READERS) as office,
    ):
        await network.wait_agreed()

        async def request(number):
            if number in EXPORTS:
                exports.append(await export(office, run.fixed))
            else:
                await office.ask_any_json("role=reader", "balance", number, again=True, timeout=5)

        async with run.faults():
            requests = await send_requests(request, count=50, gap=0.5)
        for rows in exports:
            promise(rows == list(statements.values()), f"an export has {len(rows)} rows")
        requests.assert_most_succeeded()


async def witness(network, database):
    reader = await database.next_client("select statements")
    await network.run_for(0.01)
    await network.crash(reader)
    await network.restart(reader)


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "pause", "partition", "slow"),
        members=READERS,
        up_to={"crash": 10, "terminate": 10, "pause": 15, "partition": 15, "slow": 0.5},
    ),
    scenario=scenario,
    witness=witness,
)
