"""Short random histories in which partitions, pauses and crashes make jobs run twice.

``python -m tests.runtime.jobs.rough FIRST COUNT [MAJORITY_OF]`` counts the repeats and reports of
many seeds. A short partition doubles all jobs only with a ``MAJORITY_OF`` of 1.
"""

import math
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

    Args:
        network: The network.
        majority_of: The option of all jobs. With 1, both sides of a partition run them at once.
    """

    def __init__(self, network, majority_of):
        self.network = network
        self.options = {"majority_of": majority_of}
        self.rng = random.Random(network.seed)
        self.ledger = JobLedger(network)
        self.migrations = {"early": trio.Event(), "late": trio.Event()}
        self.seconds = {key: self.rng.uniform(0.5, 12) for key in self.migrations}

    async def program(self, name):
        work = self.ledger.work
        options = self.options
        async with (
            open_member(join=[f"{seed}:7946" for seed in NAMES]) as member,
            trio.open_nursery() as nursery,
        ):
            member.add_singleton("singleton", work, Kind.SINGLETON, name, math.inf, **options)
            member.add_every("brief", 3, work, Kind.PERIODIC, name, 0.2, **options)
            member.add_every("lengthy", 10, work, Kind.PERIODIC, name, 7, **options)
            for key in self.migrations:
                nursery.start_soon(self._migrate, member, key)
            await trio.sleep_forever()

    async def _migrate(self, member, key):
        await self.migrations[key].wait()
        await self.ledger.run_once(member, key, self.seconds[key], **self.options)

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
        return self.rng.choice(busy or NAMES)  # in a partition, all jobs may be moving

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

    async def partition_for(self, seconds):
        with self.split():
            self.migrations["late"].set()
            await self.network.run_for(seconds)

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

    async def play(self, fault, *arguments):
        async with self.network.programs(self.program, *NAMES):
            await self.rest(7, 17)
            self.migrations["early"].set()
            await self.rest(0, 3)
            await getattr(self, fault)(*arguments)
            await self.network.wait_agreed(within=MEETING_SECONDS)
            await self.network.run_for(13)  # the longest run ends


def play_fault(seed, fault, *arguments, majority_of=None):
    """Play one history, given the name and the arguments of its fault, and return its ledger."""
    network = GossipNetwork(seed)
    let_clocks_drift(network)

    async def main():
        history = RoughHistory(network, majority_of)
        with history.ledger.listening():
            await history.play(fault, *arguments)
        return history.ledger

    return network.run(main)


def play(seed, majority_of=None):
    """Play one history, with the fault that its seed selects, and return its ledger."""
    return play_fault(seed, FAULTS[seed % len(FAULTS)], majority_of=majority_of)


if __name__ == "__main__":
    first, count, *majority = map(int, sys.argv[1:])
    print_figures(lambda seed: play(seed, *majority), first, count)
