"""Faults placed by hand: each excuse for two runners, and bugs for the ledger to notice."""

import random
from contextlib import ExitStack, suppress

import pytest
import shop_device
import trio

from tests.project.shop.ledger import JOBS, BrokenPromiseError, Excuse, check
from tests.project.shop.site import NEW_KEY, OLD_KEY, Site
from trio_gossip import Cluster, GossipError
from trio_gossip._runtime.finding.lan import Lan
from trio_gossip.services._finding.network_wait import NetworkWait
from trio_gossip.services._jobs.hosts import Hosts

pytestmark = pytest.mark.slow


@pytest.fixture
def play(gossip_network, tmp_path):
    """Provide a function that plays a scene in a running shop, and returns its excuses."""

    async def main(scene, names, in_box):
        site = Site(gossip_network, tmp_path, [*names, *in_box], random.Random(0))
        async with site.open():
            for name in names:
                site.switch_on(name)
            await trio.sleep(30)  # until every host has a vote
            await scene(site)
        return {excuse for excuse in Excuse if site.ledger.counts[excuse]}

    return lambda scene, names, in_box="": gossip_network.run(main, scene, names, in_box)


def check_one_runner(site):
    for job in JOBS:
        runners = site.ledger.runners(job)
        check(len(runners) == 1, f"the runners of {job} are {runners}")


async def swap_addresses(site):
    site.lease({"a": site.hosts["b"].address, "b": site.hosts["a"].address})
    await trio.sleep(10)


async def boot_while_cut_off(site):
    site.switch_off("b")
    await trio.sleep(1)
    with site.partitioned(["b"]):
        site.switch_on("b")
        await trio.sleep(40)


async def miss_a_rotation(site):
    with site.partitioned(["c"]):
        await trio.sleep(12)
        keys = site.ledger.processes["a"].cluster.keys
        await keys.install(NEW_KEY)
        await keys.use(NEW_KEY)
        await keys.remove(OLD_KEY, leaked=True)
    await trio.sleep(30)


async def restart_on_the_other_side(site):
    with site.partitioned(["d", "e"]):
        await trio.sleep(20)
        site.switch_off("c")
        await trio.sleep(6)
    with site.partitioned(["a", "b"]):
        site.switch_on("c")
        await trio.sleep(8)


@pytest.mark.parametrize(
    ("scene", "names", "excuse"),
    [
        (swap_addresses, "ab", Excuse.TOOK_ADDRESS),
        (boot_while_cut_off, "ab", Excuse.FOUNDED_APART),
        (miss_a_rotation, "abc", Excuse.LOCKED_OUT),
        (restart_on_the_other_side, "abcde", Excuse.CHANGED_SIDES),
    ],
)
def test_an_excuse_for_two_runners_is_still_needed(play, scene, names, excuse):
    assert play(scene, names) == {excuse}


def test_two_devices_that_both_move_to_lower_addresses_do_not_both_win_the_tie(play):
    async def replace_the_router(site):
        site.lease({"a": "10.0.0.1", "b": "10.0.0.10"})
        await trio.sleep(30)
        check_one_runner(site)

    assert play(replace_the_router, "ab") == set()


async def boot_before_the_switch(site):
    with ExitStack() as stack:
        for name in site.hosts:
            site.switch_off(name)
            stack.enter_context(site.unplugged(name))
        await trio.sleep(1)
        for name in site.hosts:
            site.switch_on(name)
        await trio.sleep(45)
    await trio.sleep(45)  # the devices must meet before `job_patience` ends their wait
    check_one_runner(site)


async def split(site):
    with site.partitioned(["a"]):
        await trio.sleep(20)


async def lose_power_after_a_write(site):
    await site.ledger.set_price(site.ledger.processes["a"], "tea")
    site.switch_off("a")
    await trio.sleep(1)
    site.switch_on("a")
    await trio.sleep(15)
    site.ledger.check_prices()


async def deliver_a_device(site):
    await site.ledger.set_price(site.ledger.processes["a"], "tea")
    site.switch_on("z")
    await trio.sleep(15)


async def return_at_once(*_, **__):
    pass


async def find_nobody(*_, **__):
    raise OSError("nobody has responded")


@pytest.mark.parametrize(
    ("scene", "names", "in_box", "bug", "words"),
    [
        (boot_before_the_switch, "ab", "", (NetworkWait, "holds_jobs", False), "two runners"),
        (split, "ab", "", (Hosts, "bars_start", lambda *_: False), "two runners"),
        (lose_power_after_a_write, "a", "", (Cluster, "confirm", return_at_once), "has None"),
        (deliver_a_device, "a", "z", (Lan, "search", find_nobody), "first read of z"),
    ],
    ids=["no wait for the network", "no wait for hosts", "no confirm", "no search"],
)
@pytest.mark.parametrize("is_planted", [False, True], ids=["sound", "planted"])
def test_the_ledger_notices_a_bug(play, monkeypatch, scene, names, in_box, bug, words, is_planted):
    if not is_planted:
        assert play(scene, names, in_box) == set()
        return
    monkeypatch.setattr(*bug)
    with pytest.raises(BrokenPromiseError, match=words):
        play(scene, names, in_box)


def test_the_ledger_notices_two_updates_at_once(play):
    async def update_both(site):
        for name, process in site.ledger.processes.items():
            site.network.start_soon(name, update, process.cluster, name)
        await trio.sleep(5)

    async def update(cluster, name):
        with suppress(GossipError):
            await cluster.ask(name, shop_device.UPDATE, 2)

    with pytest.raises(BrokenPromiseError, match="is updated beside"):
        play(update_both, "ab")
