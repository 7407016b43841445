"""The recipe "Task queues": a deploy loses or repeats no task, and a crash only repeats some.

The manual promises that if each task ends within ``drain_timeout``, and if the caller lives.
"""

import random
from collections import Counter

import pytest
import trio

from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import check_most, check_never, find_broken_promise
from trio_gossip import GossipError, open_member

RECIPES = Recipe.read("examples/recipes.py")
NAMES = ["worker-1", "worker-2", "worker-3"]

FAILED = "a task got no thumbnail"
REPEATED = "a task was repeated"


class Thumbnails:
    """The ledger of tasks, and the work of the caller and of each worker."""

    def __init__(self, network, caller):
        self._network = network
        self._get_thumbnail = caller.define().get_thumbnail
        self._rng = random.Random(network.seed)
        self._starts = Counter()
        self._requests = 0
        self._answers = 0
        self._failures = []

    async def worker(self, _name):
        async with open_member(join=["web"], tags={"role": "worker"}) as cluster:
            RECIPES.define().serve_thumbnails(cluster, self._make_thumbnail)
            await trio.sleep_forever()

    async def send_requests(self, web, seconds):
        """Make calls for some seconds, and wait for their ends."""
        async with trio.open_nursery() as nursery:
            with trio.move_on_after(seconds):
                while True:
                    self._requests += 1
                    nursery.start_soon(self._request, web, b"image %d" % self._requests)
                    await trio.sleep(self._rng.uniform(0, 0.6))

    def check_answers(self):
        check_never(FAILED, self._failures)
        check_most("calls were answered", self._answers, self._requests)

    def check_repeats(self):
        check_never(REPEATED, [image for image, starts in self._starts.items() if starts > 1])

    async def _make_thumbnail(self, image):
        self._starts[image] += 1
        await trio.sleep(self._rng.choice([0.01, 0.3, 1, 6]))  # drain_timeout is 8 s
        return b"small " + image

    async def _request(self, web, image):
        try:
            thumbnail = await self._get_thumbnail(web, image)
        except GossipError as error:
            self._failures.append(f"{image} at {self._network.now:.6f}: {error!r}")
        else:
            assert thumbnail == b"small " + image
            self._answers += 1


async def play(network, caller, kinds):
    """Call the workers under faults, check that each call is answered, and return the ledger."""
    thumbnails = Thumbnails(network, caller)
    network.slow((0.005, 0.05))
    async with network.cluster("web") as web, network.programs(thumbnails.worker, *NAMES):
        await network.wait_agreed()
        up_to = dict.fromkeys(kinds, 5)
        async with network.random_faults(*kinds, members=NAMES, at_once=2, up_to=up_to):
            await thumbnails.send_requests(web, 30)
    thumbnails.check_answers()
    return thumbnails


async def play_deploys(network, caller):
    thumbnails = await play(network, caller, ["terminate"])
    thumbnails.check_repeats()


async def play_crashes(network, caller):
    await play(network, caller, ["crash", "terminate"])


@pytest.mark.history(8, quick=0)
async def test_a_deploy_loses_and_repeats_no_task(gossip_network):
    await play_deploys(gossip_network, RECIPES)


@pytest.mark.long
def test_a_deploy_fails_a_call_by_name():
    by_name = RECIPES.without("ask_any(", instead="ask(").without(" wait=True, again=True,")
    by_name = by_name.without('"role=worker"', instead='"worker-1"')
    find_broken_promise(FAILED, play_deploys, by_name)


@pytest.mark.history(8, quick=0)
async def test_a_crash_of_a_worker_loses_no_task(gossip_network):
    await play_crashes(gossip_network, RECIPES)


@pytest.mark.long
def test_without_again_a_crash_of_a_worker_loses_a_task():
    find_broken_promise(FAILED, play_crashes, RECIPES.without(" again=True,"))
