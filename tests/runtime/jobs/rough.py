"""Short random histories in which partitions, pauses and crashes make jobs run twice.

``python -m tests.runtime.jobs.rough FIRST COUNT`` counts the repeats and reports of many seeds.
"""

import random
import sys

import trio

from tests.runtime.jobs.ledger import JobLedger, Kind, let_clocks_drift
from tests.runtime.jobs.verdicts import print_figures
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork

NAMES = ("a", "b", "c", "d")
FAULTS = ("partition", "isolation", "pause", "crash", "crash_in_partition", "deploy")
MEETING_SECONDS = 60
"""Maximum seconds that the members may take to find each other after a fault."""


class RoughHistory:
    """Four members with a singleton, two periodic jobs and two once-only jobs, and one fault.

    One once-only job starts shortly before the fault, and the other during it.
    """

    def __init__(self, network):
        self.network = network
        self.rng = random.Random(network.seed)
        self.ledger = JobLedger(network)
        self.migrations = {"early": trio.Event(), "late": trio.Event()}
        self.seconds = {key: self.rng.uniform(0.5, 12) for key in self.migrations}

    async def program(self, name):
        work = self.ledger.work
        async with (
            open_member(join=[f"{seed}:7946" for seed in NAMES]) as member,
            trio.open_nursery() as nursery,
        ):
            member.add_singleton("singleton", work, Kind.SINGLETON, name, float("inf"))
            member.add_every("brief", 3, work, Kind.PERIODIC, name, 0.2)
            member.add_every("lengthy", 10, work, Kind.PERIODIC, name, 7)
            for key in self.migrations:
                nursery.start_soon(self._migrate, member, name, key)
            await trio.sleep_forever()

    async def _migrate(self, member, name, key):
        await self.migrations[key].wait()
        await member.run_once(key, self.ledger.work, Kind.ONCE, name, self.seconds[key])

    async def rest(self, least, most):
        await self.network.run_for(self.rng.uniform(least, most))

    async def endure(self):
        """Let a fault last, often for so long that members are declared failed."""
        await self.rest(0, 15)
        self.migrations["late"].set()
        await self.rest(3, 25)

    def pick_victim(self):
        """Return a member that is running a job, because only then does a fault matter."""
        now = trio.current_time()
        busy = [call.member for call in self.ledger.calls if call.ended > now]
        return self.rng.choice(busy)

    def split(self):
        order = self.rng.sample(NAMES, len(NAMES))
        return self.network.partition(order[:2], order[2:])

    async def kill(self, name):
        self.ledger.note_stop(name, is_crash=True)
        await self.network.crash(name)

    # -- faults ---------------------------------------------------------------------------

    async def partition(self):
        with self.split():
            await self.endure()

    async def isolation(self):
        with self.network.isolate(self.pick_victim()):
            await self.endure()

    async def pause(self):
        with self.network.pause(self.pick_victim()):
            await self.endure()

    async def crash(self):
        name = self.pick_victim()
        await self.kill(name)
        await self.endure()
        await self.network.restart(name)

    async def crash_in_partition(self):
        with self.split():
            await self.endure()
            name = self.pick_victim()
            await self.kill(name)
            await self.rest(0, 5)
        await self.network.restart(name)

    async def deploy(self):
        self.migrations["late"].set()
        for name in self.rng.sample(NAMES, len(NAMES)):
            self.ledger.note_stop(name, is_crash=False)
            await self.network.terminate(name)
            await self.network.restart(name)
            await self.rest(1, 3)

    async def play(self, fault):
        async with self.network.programs(self.program, *NAMES):
            await self.rest(7, 17)
            self.migrations["early"].set()
            await self.rest(0, 3)
            await getattr(self, fault)()
            await self.network.wait_agreed(within=MEETING_SECONDS)
            await self.network.run_for(13)  # the longest run ends


def play(seed):
    """Play one history, with the fault that its seed selects, and return its ledger."""
    network = GossipNetwork(seed)
    let_clocks_drift(network)

    async def main():
        history = RoughHistory(network)
        with history.ledger.listening():
            await history.play(FAULTS[seed % len(FAULTS)])
        return history.ledger

    return network.run(main)


if __name__ == "__main__":
    print_figures(play, *map(int, sys.argv[1:]))
