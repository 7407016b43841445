"""The recipes of "Coming from Redis", and what the page says a deploy and a crash do to them."""

import asyncio

import pytest
import recipes

from trio_gossip import MemberGoneError, open_member
from trio_gossip.testing import AsyncioNetwork

NAMES = ("a", "b", "c")
STOPS = pytest.mark.parametrize("stop", ["terminate", "crash"])


def play(serve, test):
    """Run a test with a caller, and three workers that ``serve``."""
    network = AsyncioNetwork()

    async def worker(name):
        async with open_member(join=["caller"], tags={"role": "worker"}) as cluster:
            serve(cluster)
            await asyncio.Event().wait()

    async def main():
        async with network.cluster("caller") as caller, network.programs(worker, *NAMES):
            await network.wait_agreed()
            await test(network, caller)

    network.run(main)


def owner(cluster, key):
    return cluster.owners(key, tag="role=worker")[0].name


def play_pair(test):
    """Run a test with two members."""
    network = AsyncioNetwork()

    async def main():
        async with network.clusters("a", "b") as (a, b):
            await test(network, a, b)

    network.run(main)


@pytest.mark.long
def test_a_token_is_revoked_everywhere_until_it_has_expired(monkeypatch):
    async def test(network, a, b):
        await recipes.revoke(a, "stolen")
        assert recipes.is_revoked(b, "stolen")
        assert not recipes.is_revoked(b, "good")
        await network.run_for(6)
        assert not recipes.is_revoked(b, "stolen")

    monkeypatch.setattr(recipes, "TOKEN_SECONDS", 5)
    play_pair(test)


@pytest.mark.long
def test_a_session_lasts_while_it_is_used_and_no_renewal_undoes_a_logout(monkeypatch):
    async def test(network, a, b):
        used, idle = await recipes.log_in(a, "ann"), await recipes.log_in(a, "bob")
        assert recipes.get_user(b, idle) == "bob"
        for member in (b, a):
            await network.run_for(65)
            assert recipes.get_user(member, used) == "ann"
        assert recipes.get_user(b, idle) is None
        await recipes.log_out(a, used)
        await network.run_for(20)
        b.expiring("sessions", ttl=70).set_json(used, "ann")  # as if it had missed the logout
        for _ in range(3):
            assert [recipes.get_user(member, used) for member in (a, b)] == [None, None]
            await network.run_for(65)

    monkeypatch.setattr(recipes, "IDLE_SECONDS", 70)
    play_pair(test)


@pytest.mark.long
@STOPS
def test_a_rate_limit_keeps_its_count_and_its_window_when_its_owner_changes(stop):
    async def test(network, caller):
        async def allowed(requests=30):
            return sum([await recipes.is_allowed(caller, "ann") for _ in range(requests)])

        assert await allowed() == 10
        await network.run_for(61)
        assert await allowed(4) == 4
        await network.run_for(1)
        await getattr(network, stop)(owner(caller, "ann"))
        await network.run_for(10)
        assert await allowed() == 6
        await network.run_for(50)
        assert await allowed() == 10

    play(lambda cluster: recipes.serve_rate_limit(cluster, requests=10, seconds=60), test)


@pytest.mark.parametrize(("stop", "repeated"), [("terminate", 0), ("crash", 4)])
def test_no_task_is_lost_with_a_worker_but_a_crash_repeats_some(stop, repeated):
    begun = []

    async def make_thumbnail(image):
        begun.append(image)
        await asyncio.sleep(1)
        return image.upper()

    async def test(network, caller):
        images = [b"image %d" % number for number in range(40)]
        tasks = [asyncio.create_task(recipes.get_thumbnail(caller, each)) for each in images]
        await asyncio.sleep(1.5)
        await getattr(network, stop)("b")
        assert await asyncio.gather(*tasks) == [each.upper() for each in images]
        assert len(begun) == len(images) + repeated

    play(lambda cluster: recipes.serve_thumbnails(cluster, make_thumbnail), test)


@pytest.mark.long
@STOPS
def test_a_room_keeps_its_moves_when_its_owner_is_replaced(stop):
    async def test(network, caller):
        await asyncio.gather(*(recipes.make_move(caller, "chess", "pass") for _ in range(10)))
        for name in NAMES:
            await network.run_for(1)
            await getattr(network, stop)(name)
            await network.run_for(10)
            await recipes.make_move(caller, "chess", name)
            await network.restart(name)
        await network.run_for(1)
        assert await recipes.make_move(caller, "chess", "end") == ["pass"] * 10 + [*NAMES, "end"]

    play(recipes.serve_rooms, test)


@pytest.mark.long
@STOPS
def test_a_live_session_stays_when_a_worker_is_added_and_ends_with_its_own(stop):
    sessions = {}

    def serve(cluster):
        name = cluster.local.name
        sessions[name] = [recipes.new_session_id(cluster) for _ in range(10)]

        @cluster.answers_json("session")
        async def is_here(request):
            return request["id"] in sessions[name]

    async def test(network, caller):
        async with network.cluster("d", tags={"role": "worker"}) as added:
            serve(added)
            await added.join([str(caller.local.address)])
            await getattr(network, stop)("a")
            await network.run_for(10)
            for session in sessions["b"] + sessions["c"]:
                assert await recipes.ask_session(added, session, "hi")
            for session in (sessions["a"][0], "made:up", ""):
                with pytest.raises(MemberGoneError):
                    await recipes.ask_session(added, session, "hi")

    play(serve, test)
