"""The section "One runner in a partition": the default, ``majority_of``, and the fencing token.

A majority rules out two runners while links fail, but not after a pause or a restart. The token
covers those too, as long as the clocks are right.
"""

import re
from itertools import groupby, pairwise

import pytest
import trio

from tests.project.pages import DOCS
from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import check_most, check_never, find_broken_promise
from trio_gossip import current_job, open_member

PAGE = "guides/jobs.md"
EXPORT = Recipe.find(PAGE, "async def export(")
(SIZE,) = map(int, re.findall(r"^- `majority_of=(\d+)`", (DOCS / PAGE).read_text(), re.MULTILINE))
NAMES = [f"web-{number}" for number in range(1, SIZE + 1)]

OF_LINKS = ("partition", "cut", "slow", "lossy")
MIXED = ("pause", "partition", "cut", "crash", "terminate")

OVERLAP = "a runner started beside another"
OVERWRITTEN = "a runner wrote after its successor"
LOW_TOKEN = "a new runner had no higher token than the last"


class Storage:
    """A resource that rejects tokens below the highest that it has seen, and its ledger."""

    def __init__(self, network):
        self._network = network
        self._highest = 0
        self._attempts = 0
        self.writers = []  # the run of each accepted write

    async def write(self, rows, fence=None):
        # A cancellation does not call back a request that is on its way.
        with trio.CancelScope(shield=True):
            await trio.sleep(0.25)
        self._attempts += 1
        if fence is not None:
            if fence < self._highest:
                self._network.note(f"the storage rejects {rows}")
                return
            self._highest = fence
        self._network.note(f"the storage accepts {rows}")
        self.writers.append(rows)

    def check_acceptance(self):
        check_most("writes were accepted", len(self.writers), self._attempts)

    def returned_writers(self):
        """Return the runs that wrote again after another had written."""
        turns = [run for run, _ in groupby(self.writers)]
        return [run for index, run in enumerate(turns) if run in turns[:index]]


class Exporters:
    """The processes that offer the job, and the ledger of its runs."""

    def __init__(self, network, recipe, majority_of):
        self._network = network
        self._recipe = recipe
        self._majority_of = majority_of
        self._running = []
        self.storage = Storage(network)
        self.overlaps = []
        self._tokens = {}  # for each run, in the order of their starts

    async def worker(self, name):
        async with open_member(join=NAMES) as cluster:
            cluster.add_singleton("export", self._export, name, majority_of=self._majority_of)
            await trio.sleep_forever()

    def low_tokens(self):
        """Return the runs whose token is not above that of the run before."""
        return [
            run for last, run in pairwise(self._tokens) if self._tokens[run] <= self._tokens[last]
        ]

    async def _export(self, name):
        run = f"the run of {name} from {self._network.now:.6f}"
        self.overlaps += [f"{run} beside {other}" for other in self._running]
        export = self._recipe.define(storage=self.storage, rows=run, current_job=current_job).export
        self._tokens[run] = current_job().token
        self._running.append(run)
        try:
            while True:
                await export()
                await trio.lowlevel.checkpoint()
        finally:
            self._running.remove(run)


async def play(network, recipe, majority_of, *rounds):
    """Run the job through rounds, each with its kinds of fault, and return the ledger."""
    exporters = Exporters(network, recipe, majority_of)
    storage = exporters.storage
    network.slow((0.005, 0.05))
    async with network.programs(exporters.worker, *NAMES):
        await network.run_for(8)  # a new job waits for more members
        for kinds in rounds:
            async with network.random_faults(*kinds, at_once=2):
                await network.run_for(50)
        await network.run_for(10)
        before = len(storage.writers)
        await network.run_for(5)
        assert len(storage.writers) > before, "after the faults, the storage accepts no runner"
    return exporters


async def play_splits(network, majority_of):
    exporters = await play(network, EXPORT, majority_of, OF_LINKS)
    check_never(OVERLAP, exporters.overlaps)
    exporters.storage.check_acceptance()


async def play_mixed_faults(network, recipe):
    # Only a long pause of the runner gets past the majority, and a mix of kinds seldom has one.
    exporters = await play(network, recipe, SIZE, ("pause",), MIXED)
    check_never(OVERWRITTEN, exporters.storage.returned_writers())
    check_never(LOW_TOKEN, exporters.low_tokens())
    exporters.storage.check_acceptance()


@pytest.mark.history(8, quick=0)
async def test_with_a_majority_no_failed_link_gives_two_runners(gossip_network):
    await play_splits(gossip_network, SIZE)


@pytest.mark.history(8, quick=0)
async def test_by_default_no_failed_link_gives_two_runners(gossip_network):
    await play_splits(gossip_network, None)


@pytest.mark.slow
def test_without_a_majority_a_failed_link_gives_two_runners():
    find_broken_promise(OVERLAP, play_splits, 1)


@pytest.mark.history(8, quick=0)
async def test_with_the_token_no_runner_writes_after_its_successor(gossip_network):
    await play_mixed_faults(gossip_network, EXPORT)


@pytest.mark.slow
def test_without_the_token_a_runner_writes_after_its_successor():
    find_broken_promise(
        OVERWRITTEN, play_mixed_faults, EXPORT.without(", fence=current_job().token")
    )
