"""Two named clusters never meet through members without a name, which adopt the first they meet."""

import random
from contextlib import AsyncExitStack

import pytest
import trio

from tests.runtime.finding.site import HOSTS, open_site
from trio_gossip import JoinError


async def check_apart(shop, blog, plain):
    """Let both applications write for a while, and check that nothing reaches the other one."""
    for step in range(150):
        for member, app in ((shop, "shop"), (blog, "blog")):
            if step < 20:  # a long value is fetched over a stream
                member.shared.set(f"{app}/{step}", bytes(2000 * (step % 2)))
        await trio.sleep(0.005 if step < 20 else 0.1)
        assert blog.local.name not in {each.name for each in shop.members()}
        assert shop.local.name not in {each.name for each in blog.members()}
        for member in (shop, blog, *plain):
            assert len({each.key[:4] for each in member.shared.items()}) <= 1, member.local.name


@pytest.mark.long
@pytest.mark.history(16)
async def test_two_names_do_not_meet_through_unnamed_seeds(gossip_network, gossip_seed):
    rng, network = random.Random(gossip_seed), gossip_network

    async def join(member, seeds):
        await trio.sleep(rng.choice([0, 0.002, 0.02]) * rng.random())
        try:
            await member.join([each.local.address for each in seeds])
        except JoinError as error:
            refusals.append(str(error))

    async with AsyncExitStack() as stack:
        names, refusals = "uvwxyz"[: rng.randint(2, 6)], []
        plain = await stack.enter_async_context(network.clusters(*names))
        shop = await stack.enter_async_context(network.cluster("shop", cluster="shop"))
        blog = await stack.enter_async_context(network.cluster("blog", cluster="blog"))
        network.set_faults(latency=(0.001, 0.004), loss=rng.choice([0, 0.2, 1]))
        async with trio.open_nursery() as nursery:
            for member in (shop, blog):
                nursery.start_soon(join, member, rng.sample(plain, rng.randint(1, 2)))
            await check_apart(shop, blog, plain)
        assert all("belongs to" in text for text in refusals)


@pytest.mark.history(8, quick=0)
async def test_two_names_do_not_meet_through_unnamed_neighbours(gossip_network):
    async with open_site(gossip_network) as site:
        plain = []
        for host in HOSTS:
            plain += await site.start(host, cluster=None, key=None, join=[HOSTS[0]])
        await trio.sleep(2)
        named = [
            *site.launch(HOSTS[0], cluster="shop", key=None),
            *site.launch(HOSTS[1], cluster="blog", key=None),
        ]
        for worker in named:
            await worker.opened.wait()
        await check_apart(*(each.member for each in named), [each.member for each in plain])


@pytest.mark.long
@pytest.mark.parametrize("loss", [0, 1])
async def test_a_name_is_introduced_one_member_at_a_time(gossip_network, loss):
    network = gossip_network
    async with AsyncExitStack() as stack:
        members = list(await stack.enter_async_context(network.clusters("u", "v", "w")))
        network.set_faults(loss=loss)
        await trio.sleep(10)
        for number in range(3):
            old, seed = members.pop(0), members[0]
            await old.leave()
            new = network.cluster(f"named-{number}", join=seed, cluster="shop")
            members.append(await stack.enter_async_context(new))
            for member in members:
                member.shared.set(f"{member.local.name}/{number}", bytes(2000))
            await trio.sleep(10)
            for member in members:
                assert (len(member.members()), len(member.shared.items())) == (3, 3 * number + 3)
                assert member.is_ready


@pytest.mark.long
async def test_a_name_is_introduced_by_a_reload_on_one_host(gossip_network):
    async with open_site(gossip_network) as site:
        options = {"key": None, "join": [HOSTS[0]]}
        old = await site.start(HOSTS[0], 2, cluster=None, **options)
        old[0].member.shared.set("flag", b"1")
        far = await site.start(HOSTS[1], 2, cluster=None, **options)
        new = await site.start(HOSTS[0], 2, cluster="shop", **options)
        await site.stop(old)
        await trio.sleep(10)
        for worker in (*new, *far):
            assert worker.view == {each.name for each in (*new, *far)}
            assert worker.keys_when_ready == {"flag"}
        assert len(site.runners) == 1
