"""The recipes of "Coming from Redis", and what the page says a deploy and a crash do to them."""

import asyncio
import hmac
import runpy
from contextlib import asynccontextmanager, suppress
from datetime import timedelta

import pytest
import recipes
import revoke_token
import trio

from trio_gossip import (
    LocalProtocolError,
    MemberGoneError,
    PeerUnreachableError,
    UnavailableError,
    UnconfirmedError,
    open_member,
    start_member,
)
from trio_gossip.testing import AsyncioNetwork

NAMES = ("a", "b", "c")
TAGS = {"role": "worker"}
STOPS = pytest.mark.parametrize("stop", ["terminate", "crash"])


@pytest.fixture(autouse=True)
def session_secret(monkeypatch):
    monkeypatch.setattr(recipes, "SESSION_SECRET", "ours")


def play(serve, test):
    """Run a test with a caller, and three workers that ``serve``."""
    network = AsyncioNetwork()

    async def worker(name):
        async with open_member(join=["caller"], tags=TAGS) as cluster:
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
    """Run a test with two workers."""
    network = AsyncioNetwork()

    async def main():
        async with network.clusters("a", "b", tags=TAGS) as (a, b):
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


async def revoke(member, _session_id):
    await recipes.revoke(member, "stolen")


TAKING_BACK = pytest.mark.parametrize("take_back", [revoke, recipes.log_out])


@pytest.mark.long
async def test_a_login_goes_on_if_every_peer_is_late(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with gossip_network.pause("b"):
            session_id = await recipes.log_in(a, "ann")
            assert len(a.members()) == 2, "the login has not waited for a failure"
        await gossip_network.run_for(1)
        assert recipes.get_user(b, session_id) == "ann"


@pytest.mark.long
async def test_a_login_raises_once_no_peer_responds_and_works_when_one_does(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):
        with gossip_network.pause("c"):
            with gossip_network.pause("b"):
                await gossip_network.run_for(3)
                with pytest.raises(PeerUnreachableError, match="cut off"):
                    await recipes.log_in(a, "ann")
            await gossip_network.run_for(1)
            assert recipes.get_user(b, await recipes.log_in(a, "ann")) == "ann"


@pytest.mark.long
@TAKING_BACK
async def test_taking_back_outlasts_a_hung_peer_but_raises_for_a_live_one_that_it_cannot_reach(
    gossip_network, take_back
):
    async with gossip_network.clusters("a", "b", "c") as (a, _, _):
        session_id = await recipes.log_in(a, "ann")
        with gossip_network.cut("a", "c"), pytest.raises(UnconfirmedError) as unconfirmed:
            await take_back(a, session_id)
        assert list(unconfirmed.value.missing) == ["c"]

        await gossip_network.wait_agreed()
        gossip_network.pause("c")
        await take_back(a, session_id)
        assert sorted(member.name for member in a.members()) == ["a", "b"]


@TAKING_BACK
async def test_a_lone_worker_raises_only_if_its_store_does_not_save(gossip_network, take_back):
    async with gossip_network.cluster("a", store="file") as a:
        await a.wait_ready()
        session_id = await recipes.log_in(a, "ann")
        await take_back(a, session_id)
        with gossip_network.lock_store("a"), pytest.raises(UnconfirmedError, match="saved"):
            await take_back(a, session_id)


@pytest.mark.long
@pytest.mark.parametrize(
    ("at_login", "at_logout", "at_renewal"), [(86_400, 1800, 86_400), (1800, 1800, 86_400)]
)
async def test_a_logout_stays_in_force_while_workers_differ_in_idle_seconds(
    gossip_network, monkeypatch, at_login, at_logout, at_renewal
):
    def skip(minutes):
        gossip_network.set_date(gossip_network.date + timedelta(minutes=minutes))

    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        monkeypatch.setattr(recipes, "IDLE_SECONDS", at_login)
        session_id = await recipes.log_in(a, "ann")
        skip(2)
        with gossip_network.isolate("c"):
            monkeypatch.setattr(recipes, "IDLE_SECONDS", at_logout)
            await recipes.log_out(b, session_id)
            monkeypatch.setattr(recipes, "IDLE_SECONDS", at_renewal)
            assert recipes.get_user(c, session_id) == "ann"  # a renewal that beats the deletion
        await gossip_network.run_for(5)
        for minutes in (0, 61, 24 * 60, 24 * 60):
            skip(minutes)
            assert recipes.get_user(c, session_id) is None


async def test_made_up_session_ids_take_no_room(gossip_network, monkeypatch):
    monkeypatch.setattr(recipes, "SESSION_SECRET", "another")
    foreign = recipes.sign("1800.id")
    monkeypatch.setattr(recipes, "SESSION_SECRET", "ours")
    altered = "9" + recipes.sign("1800.id")
    async with gossip_network.cluster("a") as a:
        for session_id in ("", ".", "made-up", "ü.ü", "\ud800.", "x" * 1000, foreign, altered):
            await recipes.log_out(a, session_id)
            assert recipes.get_user(a, session_id) is None
        assert a._expiring_usage() == ([], 0)


@pytest.mark.parametrize("variables", [{}, {"SESSION_SECRET": ""}])
async def test_sessions_raise_without_a_secret_and_the_other_recipes_work(
    gossip_network, monkeypatch, variables
):
    monkeypatch.delenv("SESSION_SECRET", raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    loaded = runpy.run_path(recipes.__file__)
    made_up = "1800.id." + hmac.digest(b"", b"1800.id", "sha256")[:16].hex()
    async with gossip_network.cluster("a") as a:
        with pytest.raises(RuntimeError, match="SESSION_SECRET"):
            await loaded["log_in"](a, "ann")
        with pytest.raises(RuntimeError, match="SESSION_SECRET"):
            await loaded["log_out"](a, made_up)
        with pytest.raises(RuntimeError, match="SESSION_SECRET"):
            loaded["get_user"](a, made_up)
        _, used = a._expiring_usage()
        assert used == 0
        await loaded["revoke"](a, "stolen")
        assert loaded["is_revoked"](a, "stolen")


@pytest.mark.long
async def test_a_logout_counts_on_a_worker_that_lacks_the_session(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock("b", -10)  # so that its deletion loses against the login
        with gossip_network.isolate("b"):
            session_id = await recipes.log_in(a, "ann")
            assert recipes.get_user(b, session_id) is None
            with suppress(UnavailableError):
                await recipes.log_out(b, session_id)
        await gossip_network.run_for(20)
        assert b.expiring("sessions", ttl=recipes.IDLE_SECONDS).get_json(session_id) == "ann"
        assert [recipes.get_user(member, session_id) for member in (a, b)] == [None, None]


async def test_a_logout_ends_its_session_even_if_the_maps_are_full(gossip_network):
    async with gossip_network.cluster("a", expiring_records_max=1) as a:
        session_id = await recipes.log_in(a, "ann")
        with pytest.raises(LocalProtocolError, match="no room"):
            await recipes.log_out(a, session_id)
        assert recipes.get_user(a, session_id) is None


@pytest.mark.long
@pytest.mark.parametrize("fault", [None, "firewall", "crash", "pause"])
def test_the_script_fails_unless_it_has_reached_a_member(monkeypatch, fault):
    network = AsyncioNetwork()
    errors = []

    async def crash_and_revoke(cluster, token_id):
        await network.crash("web")
        await cluster.wait_member("web", state="failed")
        await recipes.revoke(cluster, token_id)

    async def pause_and_revoke(cluster, token_id):
        network.pause("web")
        await recipes.revoke(cluster, token_id)

    async def script(_name):
        try:
            await revoke_token.main("stolen")
        except (ConnectionError, UnconfirmedError) as error:
            errors.append(error)

    async def main():
        network.add_host("admin")
        if fault == "firewall":
            network.firewall(source="admin")
        async with network.cluster("web", cluster="shop") as web, network.programs(script, "admin"):
            await network.run_for(31)
            assert len(errors) == (1 if fault else 0)
            if fault is None:
                assert recipes.is_revoked(web, "stolen")

    if fault == "crash":
        monkeypatch.setattr(revoke_token, "revoke", crash_and_revoke)
    if fault == "pause":
        monkeypatch.setattr(revoke_token, "revoke", pause_and_revoke)
    monkeypatch.setattr(
        revoke_token, "open_member", lambda **options: open_member(join=["web"], **options)
    )
    network.run(main)


@pytest.mark.long
def test_scripts_that_reach_only_each_other_fail(monkeypatch):
    network = AsyncioNetwork()
    failed = set()
    all_have_met = asyncio.Barrier(len(NAMES))

    @asynccontextmanager
    async def open_and_meet(**options):
        async with open_member(join=NAMES, **options) as cluster:
            for name in NAMES:
                await cluster.wait_member(name)
            await all_have_met.wait()
            yield cluster

    async def script(name):
        try:
            await revoke_token.main("stolen")
        except ConnectionError:
            failed.add(name)

    async def main():
        async with network.programs(script, *NAMES):
            await network.run_for(31)

    monkeypatch.setattr(revoke_token, "open_member", open_and_meet)
    network.run(main)
    assert failed == set(NAMES)


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("variable", ["TRIO_GOSSIP_META", "TRIO_GOSSIP_TAG"])
def test_the_script_runs_with_the_metadata_of_a_server_in_its_environment(
    monkeypatch, caplog, variable
):
    with start_member("web", "127.0.0.1:0", cluster="shop") as web:
        monkeypatch.setenv("TRIO_GOSSIP_BIND", "127.0.0.1:0")
        monkeypatch.setenv("TRIO_GOSSIP_JOIN", str(web.local.address))
        monkeypatch.setenv(variable, "role=web")
        asyncio.run(revoke_token.main("stolen"))
        assert recipes.is_revoked(web, "stolen")
    assert "is ignored" not in caplog.text


async def race(members, redeem, code):
    """Redeem a code on all members at once, and return the results of those that have won."""
    results = []

    async def attempt(member):
        results.append(await redeem(member, code))

    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(attempt, member)
    return [result for result in results if result]


@pytest.mark.long
async def test_a_raced_delete_has_several_winners_and_the_recipe_for_codes_has_one(gossip_network):
    async def delete(member, code):
        return member.expiring("codes", ttl=recipes.CODE_SECONDS).delete(recipes.hash_key(code))

    async with gossip_network.clusters(*NAMES, tags=TAGS) as members:
        for member in members:
            recipes.serve_codes(member)
        for issuer in members:
            code = await recipes.issue_code(issuer, "ann")
            assert len(await race(members, delete, code)) > 1
            code = await recipes.issue_code(issuer, "ann")
            assert await race(members * 2, recipes.redeem_code, code) == ["ann"]


@pytest.mark.long
@STOPS
def test_a_used_code_stays_used_when_its_owner_stops(stop):
    async def test(network, caller):
        code = await recipes.issue_code(caller, "ann")
        first_owner = owner(caller, recipes.hash_key(code))
        assert await recipes.redeem_code(caller, code) == "ann"
        await getattr(network, stop)(first_owner)
        await network.run_for(10)
        assert await recipes.redeem_code(caller, code) is None

    play(recipes.serve_codes, test)


@pytest.mark.long
async def test_each_side_of_a_partition_can_redeem_the_same_code(gossip_network):
    async with gossip_network.clusters("a", "b", "c", "d", tags=TAGS) as members:
        for member in members:
            recipes.serve_codes(member)
        code = await recipes.issue_code(members[0], "ann")
        with gossip_network.partition(["a", "b"], ["c", "d"]):
            await gossip_network.run_for(30)
            assert await race(members, recipes.redeem_code, code) == ["ann", "ann"]


async def test_deleting_a_missing_key_takes_a_record_but_a_made_up_code_takes_none(gossip_network):
    async with gossip_network.cluster("a", tags=TAGS) as a:
        recipes.serve_codes(a)
        for code in ("", "made-up", "\ud800", "x" * 1000):
            assert await recipes.redeem_code(a, code) is None
        (usage,), _ = a._expiring_usage()
        assert usage.records == 0

        assert not a.expiring("codes", ttl=recipes.CODE_SECONDS).delete("made-up")
        (usage,), _ = a._expiring_usage()
        assert usage.records == 1


@pytest.mark.long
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
