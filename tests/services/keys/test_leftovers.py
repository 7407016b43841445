"""A member that has missed the removal of a key drops it when it returns, and keeps any other."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from trio_gossip import JoinError, Key, Keyring, open_member

pytestmark = pytest.mark.long

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)
GRACE = 120.0


def ring(*keys):
    return Keyring(keys, grace=GRACE, clock=trio.current_time)


def after_use():
    keyring = ring(OLD, NEW)
    keyring.use(NEW)
    return keyring


def after_removal(grace=0.0):
    keyring = after_use()
    keyring.remove(OLD, grace=grace)
    return keyring


def after_fetching():
    keyring = Keyring([OLD], grace=0.0)
    keyring.replace([NEW])
    return keyring


async def keys_of(member):
    report = await member.keys.list()
    return report.answers[member.local.name].keys


async def start(stack, network, names, make_ring):
    members = []
    for name in names:
        seeds = [] if name == "a" else ["a"]
        opening = network.cluster(name, join=seeds, keyring=make_ring())
        members.append(await stack.enter_async_context(opening))
    await network.wait_agreed()
    return members


@pytest.mark.parametrize("is_seed", [False, True])
async def test_a_key_that_was_removed_meanwhile_admits_nobody(gossip_network, is_seed):
    async with (
        gossip_network.cluster("a", keyring=after_removal()) as a,
        gossip_network.cluster("b", keyring=after_use()) as b,
    ):
        joiner, seed = (a, b) if is_seed else (b, a)
        await joiner.join([seed.local.address])
        await gossip_network.run_for(1)
        assert await keys_of(b) == (NEW.fingerprint,)
        with pytest.raises(JoinError, match="key"):
            async with gossip_network.cluster("c", join="b", keyring=Keyring([OLD])):
                pass


@pytest.mark.parametrize(
    ("own", "peers"),
    [
        pytest.param(after_use, lambda: ring(NEW, OLD), id="not removed yet"),
        pytest.param(after_use, lambda: ring(NEW), id="the peer has never had it"),
        pytest.param(after_use, after_fetching, id="the peer has only fetched its keys"),
        pytest.param(after_use, lambda: after_removal(GRACE), id="in its grace period"),
        pytest.param(lambda: ring(OLD, NEW), lambda: ring(OLD), id="still being installed"),
        pytest.param(lambda: ring(NEW, OLD), after_removal, id="put back by a deployment"),
    ],
)
async def test_any_other_spare_key_is_kept(gossip_network, own, peers):
    async with (
        gossip_network.cluster("a", keyring=peers()),
        gossip_network.cluster("b", join="a", keyring=own()) as b,
    ):
        await gossip_network.run_for(1)
        assert len(await keys_of(b)) == 2


@pytest.mark.parametrize(
    ("absence", "make_ring"),
    [
        pytest.param("cut off", after_use, id="cut off-used"),
        pytest.param("split", lambda: ring(NEW, OLD), id="split-unused"),
        pytest.param("forgotten", after_use, id="forgotten-used"),
    ],
)
async def test_a_running_member_drops_a_key_that_was_removed_in_its_absence(
    gossip_network, make_ring, absence
):
    network = gossip_network
    async with AsyncExitStack() as stack:
        a, _, c, d = await start(stack, network, "abcd", make_ring)
        with (
            network.partition(["a", "b"], ["c", "d"])
            if absence == "split"
            else network.isolate("d")
        ):
            await network.run_for(60)
            await a.keys.remove(OLD, leaked=True)
            if absence == "forgotten":
                await a.forget("d")
                await network.run_for(60)
        await network.wait_agreed(within=300)
        await network.run_for(5)
        assert await keys_of(c) == await keys_of(d) == (NEW.fingerprint,)


async def test_a_paused_member_drops_a_key_that_was_removed_meanwhile(gossip_network):
    async def program(name):
        async with open_member(name, join=["a"], keyring=after_use()):
            await trio.sleep_forever()

    async with gossip_network.programs(program, "a", "b", "c") as (a, _, c):
        await gossip_network.wait_agreed()
        with gossip_network.pause("c"):
            await gossip_network.run_for(60)
            await a.keys.remove(OLD, leaked=True)
        await gossip_network.run_for(30)
        assert await keys_of(c) == (NEW.fingerprint,)


async def test_a_key_is_dropped_at_the_end_of_its_grace_period(gossip_network):
    async with AsyncExitStack() as stack:
        a, _, c = await start(stack, gossip_network, "abc", after_use)
        with gossip_network.isolate("c"):
            await gossip_network.run_for(60)
            await a.keys.remove(OLD, leaked=False)
        await gossip_network.run_for(GRACE - 5)
        assert len(await keys_of(c)) == 2
        await gossip_network.run_for(30)
        assert await keys_of(c) == (NEW.fingerprint,)


@pytest.mark.parametrize("is_used_again", [False, True])
async def test_an_outdated_peer_does_not_remove_a_key_that_was_installed_again(
    gossip_network, is_used_again
):
    async with AsyncExitStack() as stack:
        a, b, _ = await start(stack, gossip_network, "abc", after_use)
        await a.keys.remove(OLD)
        with gossip_network.isolate("c"):
            await gossip_network.run_for(60)
            await a.keys.install(OLD)
            if is_used_again:
                await a.keys.use(OLD)
                await a.keys.use(NEW)
        await gossip_network.wait_agreed(within=300)
        await gossip_network.run_for(30)
        assert await keys_of(a) == await keys_of(b) == (NEW.fingerprint, OLD.fingerprint)


async def test_a_restarted_outdated_peer_does_not_remove_a_key_that_was_used_again(gossip_network):
    async with AsyncExitStack() as stack:
        a, b = await start(stack, gossip_network, "ab", after_removal)
        await a.keys.install(OLD)
        await a.keys.use(OLD)
        await a.keys.use(NEW)
        async with gossip_network.cluster("c", join="a", keyring=after_removal()):
            await gossip_network.run_for(10)
            assert await keys_of(a) == await keys_of(b) == (NEW.fingerprint, OLD.fingerprint)


@asynccontextmanager
async def only_new(network, name, *seeds):
    """Run a member with the key file of a deployment, which names no removal."""
    async with network.cluster(name, join=seeds, keyring=ring(NEW)) as member:
        await network.run_for(1)
        yield member


async def test_a_removal_reaches_processes_that_first_meet_only_each_other(gossip_network):
    network = gossip_network
    async with AsyncExitStack() as stack:
        # In the kit, the incarnation stands for the time of the start.
        opening = network.cluster("old", keyring=after_removal(), incarnation=1)
        old = await stack.enter_async_context(opening)
        first = await stack.enter_async_context(only_new(network, "a"))
        for name in "bcde":
            await stack.enter_async_context(only_new(network, name, "a"))
        await first.join([old.local.address])
        await network.run_for(3)
        await old.leave()
        await first.leave()
        async with network.cluster("absent", join="e", keyring=after_use()) as absent:
            await network.run_for(2)
            assert await keys_of(absent) == (NEW.fingerprint,)


async def test_a_member_without_the_key_learns_of_a_removal_after_its_absence(gossip_network):
    network = gossip_network
    async with only_new(network, "b") as b:
        async with network.cluster("a", join="b", keyring=after_use()) as a:
            await network.run_for(1)
            with network.isolate("b"):
                await network.run_for(60)
                await a.keys.remove(OLD, leaked=True)
            await network.wait_agreed(within=300)
            await network.run_for(5)
        async with network.cluster("c", join=b.local.address, keyring=after_use()) as c:
            await network.run_for(1)
            assert await keys_of(c) == (NEW.fingerprint,)


async def test_an_inherited_grace_period_ends_on_time(gossip_network):
    network = gossip_network
    async with network.cluster("a", keyring=after_removal(GRACE)) as a, only_new(network, "b", "a"):
        await a.leave()
        async with network.cluster("c", join="b", keyring=after_use()) as c:
            await network.run_for(GRACE - 15)
            assert len(await keys_of(c)) == 2
            await network.run_for(20)
            assert await keys_of(c) == (NEW.fingerprint,)


async def test_an_inherited_removal_ends_when_the_key_is_installed_again(gossip_network):
    network = gossip_network
    async with network.cluster("a", keyring=after_removal()) as a, only_new(network, "b", "a") as b:
        await a.leave()
        await b.keys.install(OLD)
        async with network.cluster("c", join="b", keyring=after_use()) as c:
            await network.run_for(5)
            assert await keys_of(b) == await keys_of(c) == (NEW.fingerprint, OLD.fingerprint)


async def test_a_newcomer_asks_three_peers_and_is_asked_by_none(gossip_network):
    async with AsyncExitStack() as stack:
        members = await start(stack, gossip_network, "abcdef", lambda: ring(NEW))
        await gossip_network.run_for(10)
        before = requests_to(members)
        async with only_new(gossip_network, "g", "f") as newcomer:
            await gossip_network.run_for(30)
            assert requests_to(members) - before == 3
            assert requests_to([newcomer]) == 0


def requests_to(members):
    return sum(each.statistics().engine.counters.get("key_request_done", 0) for each in members)


@pytest.mark.parametrize(("make_ring", "most"), [(after_removal, 0), (after_use, 2)])
async def test_a_healthy_cluster_asks_only_about_a_spare_key_and_only_after_a_full_exchange(
    gossip_network, make_ring, most
):
    async with AsyncExitStack() as stack:
        members = await start(stack, gossip_network, "ab", make_ring)
        await gossip_network.run_for(10)
        before = requests_to(members)
        await gossip_network.run_for(310)  # each member opens one full exchange
        assert requests_to(members) - before <= most
