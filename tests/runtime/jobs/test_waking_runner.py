"""A paused runner of a periodic job that wakes after another member has taken over."""

import pytest
import trio

pytestmark = pytest.mark.long

PERIOD = 50
"""Seconds that suffice for a run, and then for a paused member to be declared failed."""


class Runs:
    """A periodic job that notes the members that begin and finish its runs."""

    def __init__(self, members, period=PERIOD, **options):
        self.seconds = 20
        self.begun, self.finished = [], []
        for member in members:
            member.add_every("report", period, self._work, member.local.name, **options)

    async def _work(self, name):
        self.begun.append(name)
        for _ in range(self.seconds):
            await trio.sleep(1)
        self.finished.append(name)


async def until(condition):
    with trio.fail_after(300):
        while not condition():
            await trio.sleep(1)


@pytest.mark.parametrize(
    ("options", "wakes_after"),
    [({}, 0), ({"sticky": True}, 0), ({"again": True}, PERIOD + 5)],
    ids=["in that period", "sticky, in that period", "again, in the next"],
)
async def test_an_idle_runner_lets_its_successor_finish(
    gossip_network, caplog, options, wakes_after
):
    async with gossip_network.clusters(*"abc") as members:
        runs = Runs(members, **options)
        await until(lambda: runs.finished)
        runs.seconds = wakes_after + 20
        with gossip_network.pause(runs.begun[0]):
            await until(lambda: len(runs.begun) == 2)
            runs.seconds = 20
            await trio.sleep(wakes_after)
        await until(lambda: len(runs.finished) == 3)
        assert runs.begun == runs.finished
        assert "missed" not in caplog.text
        assert "two runners" not in caplog.text


@pytest.mark.parametrize("options", [{}, {"again": True}, {"sticky": True}], ids=str)
async def test_a_working_runner_gives_way_to_its_successors_run(gossip_network, options):
    async with gossip_network.clusters(*"abc") as members:
        runs = Runs(members, **options)
        await until(lambda: runs.begun)
        with gossip_network.pause(runs.begun[0]):
            await until(lambda: len(runs.begun) == 2)
        await trio.sleep(25)
        assert runs.finished == runs.begun[1:2]
        await until(lambda: len(runs.finished) == 2)


async def test_a_working_runner_finishes_if_its_successor_is_idle(gossip_network):
    async with gossip_network.clusters(*"abc") as members:
        runs = Runs(members, 2 * PERIOD, sticky=True)
        await until(lambda: runs.begun)
        with gossip_network.pause(runs.begun[0]):
            await trio.sleep(40)
        await trio.sleep(25)
        assert runs.finished == runs.begun
        await until(lambda: len(runs.finished) == 2)
        assert runs.finished[0] != runs.finished[1]
