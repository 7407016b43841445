"""Replicas: a block list removes an address from its set, and keeps no record of the removal.

A member that has missed the delta brings the address back with its next snapshot. That takes a
long partition or cut during the removals, of which the workload has two.
"""

import json

from finding.program import Faults, Program, promise
from finding.workload import send_requests, settles
from trio_gossip.testing import AsyncioNetwork

GATEWAYS = ("gate-1", "gate-2", "gate-3")
REMOVALS = {12: "10.0.0.1", 36: "10.0.0.2"}
"""The addresses that are unblocked, by the number of the request that does it."""


class BlockList:
    def __init__(self, fixed):
        self.blocked = set()
        self._removed = set()
        self._fixed = fixed

    def snapshot(self):
        state = {"add": sorted(self.blocked), "remove": sorted(self._removed)}
        return json.dumps(state).encode()

    def merge(self, data):
        change = json.loads(data)
        if self._fixed:
            self._removed.update(change["remove"])
        self.blocked.update(change["add"])
        self.blocked.difference_update(change["remove"], self._removed)


class Gateway:
    def __init__(self, block_list, replica, database):
        self.block_list = block_list
        self._replica = replica
        self._database = database

    async def change(self, add=(), remove=()):
        delta = json.dumps({"add": add, "remove": remove}).encode()
        self.block_list.merge(delta)
        self._replica.publish(delta)
        await self._database.insert("audit", delta.decode(), value=True)

    async def admit(self, address):
        await self._database.update("visits", address, address not in self.block_list.blocked)


async def start_gateway(run, cluster):
    block_list = BlockList(run.fixed)
    replica = await cluster.replicate(
        "blocked", snapshot=block_list.snapshot, merge=block_list.merge
    )
    return Gateway(block_list, replica, run.database.connect(cluster.local.name))


async def scenario(run):
    async with run.network.clusters(*GATEWAYS) as clusters:
        gateways = [await start_gateway(run, cluster) for cluster in clusters]
        await gateways[0].change(add=[*REMOVALS.values(), "10.0.0.3"])
        await run.network.run_for(1)

        async def request(number):
            gateway = gateways[number % len(gateways)]
            if number in REMOVALS:
                await gateway.change(remove=[REMOVALS[number]])
            else:
                await gateway.admit(f"10.0.0.{number}")

        def agree():
            return len({gateway.block_list.snapshot() for gateway in gateways}) == 1

        async with run.faults():
            requests = await send_requests(request, count=50, gap=0.5)
        assert await settles(agree), "the block lists still differ"
        returned = sorted(gateways[0].block_list.blocked.intersection(REMOVALS.values()))
        promise(not returned, f"addresses are blocked again: {returned}")
        requests.assert_most_succeeded()


async def witness(network, _database):
    await network.run_for(4)
    with network.isolate("gate-2"):
        await network.run_for(19)


PROGRAM = Program(
    network=AsyncioNetwork,
    faults=Faults(
        kinds=("partition", "cut", "slow", "lossy", "clock"),
        members=GATEWAYS,
        up_to={"partition": 30, "cut": 30, "slow": 1, "lossy": 0.3, "clock": 30},
    ),
    scenario=scenario,
    witness=witness,
)
