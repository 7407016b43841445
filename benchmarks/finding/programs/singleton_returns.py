"""Singleton jobs: a dispatcher catches errors outside its loop, so the first one ends the job.

The job then counts as done, and no mail is sent any more. That takes the failure of a call to a
mailer, which lasts 3 ms. The dispatcher calls them in one batch every 12 s.
"""

from contextlib import suppress

import trio

from finding.program import Faults, Program, promise
from finding.workload import send_requests, settles
from trio_gossip import GossipError, open_member
from trio_gossip.testing import GossipNetwork

MAILERS = ("mailer-1", "mailer-2")
BATCH_SECONDS = 12


async def serve_mailer(run, name):
    database = run.database.connect(name)
    async with open_member(name, join=MAILERS, tags={"role": "mailer"}) as cluster:

        @cluster.answers_json("send")
        async def send(mails):
            await database.insert("batches", max(mails), mails)

        await trio.sleep_forever()


async def dispatch(cluster, database, fixed):
    async def send_batch():
        await trio.sleep(BATCH_SECONDS)
        if mails := list(await database.select_all("outbox")):
            await cluster.ask_any_json("role=mailer", "send", mails, timeout=10)
            for mail in mails:
                await database.delete("outbox", mail)

    if fixed:
        while True:
            with suppress(GossipError):
                await send_batch()
    else:
        with suppress(GossipError):
            while True:
                await send_batch()


async def scenario(run):
    network = run.network
    database = run.database.connect("office")
    outbox = run.database.tables["outbox"]
    async with (
        network.programs(lambda name: serve_mailer(run, name), *MAILERS),
        network.cluster("office", join=MAILERS) as office,
    ):
        await network.wait_agreed()
        office.add_singleton("dispatcher", dispatch, office, database, run.fixed)

        async def queue_mail(number):
            await database.insert("outbox", number, value=True)

        async with run.faults():
            requests = await send_requests(queue_mail, count=30, gap=1)
        await settles(lambda: not outbox)
        promise(not outbox, f"{len(outbox)} mails stay in the outbox")
        requests.assert_most_succeeded()


async def witness(network, database):
    mailer = await database.next_client("insert batches")
    await network.crash(mailer)
    await network.restart(mailer)


PROGRAM = Program(
    network=GossipNetwork,
    faults=Faults(
        kinds=("crash", "terminate", "pause", "slow"),
        members=MAILERS,
        up_to={"crash": 10, "terminate": 10, "pause": 5, "slow": 0.5},
    ),
    scenario=scenario,
    witness=witness,
)
