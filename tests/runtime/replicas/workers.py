"""Workers that save a set of words on the kit's disks. A name's first letter is its host."""

from itertools import count

from tests.runtime.replicas.deployment import NEVER, Process, play
from trio_gossip import GossipError, open_member
from trio_gossip.testing import GossipNetwork


class Worker(Process):
    """A process with a store.

    Attributes:
        error: What ``replicate`` has raised.
        seconds: How long that call took.
        rejected_word: A word for which ``merge`` raises.
        mark: Appended to each snapshot, to give equal states unequal bytes.
    """

    error = None
    seconds = None
    rejected_word = None
    mark = b""

    def snapshot(self):
        return super().snapshot() + self.mark

    def merge(self, data):
        if self.rejected_word in data.split():
            raise ZeroDivisionError("unknown format")
        super().merge(data)


class Hosts:
    """Hosts whose workers share a store. They join each other, unless they are started apart."""

    def __init__(self, site):
        self.site = site
        self.network = site.network
        self.sleep = site.sleep
        self.settings = site.settings | {"store": "gossip.db"}
        self._ports = count(10_000, 200)
        self._addresses = {}

    async def start(self, name, *, apart=False, rejects=None, settings=(), **options):
        """Start a worker, and return it once ``replicate`` has returned or raised."""
        worker = Worker(name)
        worker.rejected_word = rejects
        address = f"{name[0]}:{next(self._ports)}"
        seeds = []
        if not apart:
            seeds = [at for peer, at in self._addresses.items() if peer in self.network.running]
            self._addresses[name] = address

        async def main(name):
            arguments = {"name": name} | self.settings | dict(settings)
            async with open_member(bind=address, join=seeds, **arguments) as worker.cluster:
                began = self.network.now
                try:
                    await worker.replicate(**{"save": True} | options)
                except (ZeroDivisionError, GossipError) as error:
                    worker.error = error
                worker.seconds = self.network.now - began
                try:
                    await self.sleep(NEVER)
                finally:
                    worker.words |= worker.last_words

        programs = self.network.programs(main, name, host=name[0])
        await self.site._stack.enter_async_context(programs)
        await self.site.until(lambda: worker.replica or worker.error, 120)
        return worker

    async def leave_behind(self, word):
        """Have a stranger save a word on the host ``a``."""
        worker = await self.start("a0", apart=True)
        worker.last_words = {word}
        await self.site.terminate(worker)

    def database(self, path="gossip.db"):
        (file,) = (
            file
            for (host, its_path), file in self.network._files.items()
            if host == "a" and its_path.name == path
        )
        return file.database

    def snapshots(self):
        return [row[0] for row in self.database().execute("SELECT snapshot FROM snapshots")]

    def saved_words(self):
        return set(b" ".join(self.snapshots()).split()) - {b"snapshot"}

    def writes(self):
        """Return how many snapshots have been written on the host ``a``."""
        ((last_id,),) = self.database().execute("SELECT max(id) FROM snapshots")
        return last_id


def play_on_hosts(scene, kit=GossipNetwork, seed=0):
    async def main(site):
        await scene(Hosts(site))

    play(main, kit, seed)
