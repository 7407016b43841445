"""What the recipes of "Coming from Redis" do in a partition, with and without a quorum."""

import asyncio
import runpy
import time
from functools import partial
from types import SimpleNamespace

import pytest
import recipes
import revoke_token
import strict_codes

import trio_gossip
from tests.project.files import ROOT
from trio_gossip import PeerUnreachableError, UnavailableError, open_member
from trio_gossip.testing import AsyncioNetwork

pytestmark = pytest.mark.long

HOSTS = ("a", "b", "c")


@pytest.fixture(autouse=True)
def session_secret(monkeypatch):
    monkeypatch.setattr(recipes, "SESSION_SECRET", "ours")


def keys_of(member, name, ttl):
    return [item.key for item in member.expiring(name, ttl=ttl).items()]


class Unready:
    """A member that says that it is not ready, as while it drains."""

    is_ready = False

    def __init__(self, member):
        self._member = member

    def __getattr__(self, name):
        return getattr(self._member, name)


async def test_the_far_side_refuses_reads_renewals_and_logins_until_it_has_caught_up(
    gossip_network, monkeypatch
):
    monkeypatch.setattr(recipes, "IDLE_SECONDS", 65)  # a read renews after a minute
    async with gossip_network.clusters(*HOSTS, quorum=HOSTS) as (a, _, c):
        await a.wait_ready()
        session_id = await recipes.log_in(a, "ann")
        with gossip_network.partition(["a", "b"], ["c"]):
            await gossip_network.run_for(61)
            await recipes.revoke(a, "stolen")
            with pytest.raises(UnavailableError, match="not ready"):
                recipes.is_revoked(c, "stolen")
            with pytest.raises(UnavailableError, match="not ready"):
                recipes.get_user(c, session_id)
            for write in (recipes.log_in, recipes.issue_code):
                with pytest.raises(UnavailableError, match="not ready"):
                    await write(c, "bob")
            assert c.expiring("sessions", ttl=65).time_left(session_id) < 5
            assert keys_of(c, "sessions", 65) == [session_id]
            assert keys_of(c, "codes", recipes.CODE_SECONDS) == []
            assert recipes.get_user(a, session_id) == "ann"

        await c.wait_ready()
        assert recipes.is_revoked(c, "stolen")
        assert recipes.get_user(c, session_id) == "ann"


async def test_a_revocation_and_a_logout_on_the_far_side_raise_and_yet_count(gossip_network):
    async with gossip_network.clusters(*HOSTS, quorum=HOSTS) as (a, _, c):
        await a.wait_ready()
        session_id = await recipes.log_in(a, "ann")
        with gossip_network.partition(["a", "b"], ["c"]):
            await gossip_network.run_for(10)
            with pytest.raises(PeerUnreachableError, match="no quorum"):
                await recipes.revoke(c, "stolen")
            with pytest.raises(PeerUnreachableError, match="no quorum"):
                await recipes.log_out(c, session_id)
            assert recipes.get_user(a, session_id) == "ann"

        await c.wait_ready()
        await gossip_network.run_for(5)
        for member in (a, c):
            assert recipes.is_revoked(member, "stolen")
            assert recipes.get_user(member, session_id) is None


@pytest.mark.parametrize("recipe", [recipes.revoke, recipes.log_out])
@pytest.mark.parametrize(
    "settings", [{}, {"floor_silent": 6}, {"detector": "memberlist", "suspicion_mult": 8}], ids=str
)
async def test_the_far_side_has_stopped_when_a_revocation_returns(gossip_network, recipe, settings):
    async with gossip_network.clusters(*HOSTS, quorum=HOSTS, **settings) as (a, _, c):
        await gossip_network.run_for(8)
        session_id = await recipes.log_in(a, "ann")
        with gossip_network.isolate(c):
            assert c.is_ready
            await recipe(a, session_id)
            assert not c.is_ready


async def test_without_the_setting_an_unready_member_serves(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        member = Unready(a)
        session_id = await recipes.log_in(member, "ann")
        assert recipes.get_user(member, session_id) == "ann"
        assert await recipes.issue_code(member, "ann")
        await recipes.log_out(member, session_id)
        await recipes.revoke(member, "stolen")
        assert recipes.is_revoked(member, "stolen")


def test_the_script_waits_for_its_quorum(monkeypatch):
    network = AsyncioNetwork()
    succeeded = []

    async def script(name):
        await revoke_token.main("stolen")
        succeeded.append(name)

    async def main():
        async with (
            network.cluster("web", cluster="shop", quorum=["web"]) as web,
            network.programs(script, "admin"),
        ):
            await network.run_for(29)
            assert recipes.is_revoked(web, "stolen")

    open_with_quorum = partial(open_member, join=["web"], quorum=["web"])
    monkeypatch.setattr(revoke_token, "open_member", open_with_quorum)
    network.run(main)
    assert succeeded == ["admin"]


def test_the_script_revokes_on_its_own_side_and_then_fails(monkeypatch):
    network = AsyncioNetwork()
    errors = []

    async def script(_name):
        try:
            await revoke_token.main("stolen")
        except UnavailableError as error:
            errors.append(str(error))

    async def main():
        network.add_host("referee")
        async with network.cluster("web", cluster="shop") as web, network.programs(script, "admin"):
            await network.run_for(29)
            assert recipes.is_revoked(web, "stolen")

    def open_with_quorum(**options):
        return open_member(join=["web"], quorum=["referee"], **options)

    monkeypatch.setattr(revoke_token, "open_member", open_with_quorum)
    network.run(main)
    (error,) = errors
    assert "no quorum" in error


@pytest.mark.sockets
def test_the_flask_application_revokes_without_its_quorum_and_then_fails(monkeypatch, tmp_path):
    pytest.importorskip("flask")
    monkeypatch.setenv("TRIO_GOSSIP_STORE", str(tmp_path / "gossip.db"))

    options = {"quorum": ["127.0.0.2"], "start_timeout": 0.1}
    with trio_gossip.start_member(bind="127.0.0.1:0", store=None, **options) as member:
        monkeypatch.setattr(trio_gossip, "start_member", lambda **_options: member)
        client = runpy.run_path(str(ROOT / "docs/examples/tokens_app.py"))["app"].test_client()
        assert client.get("/check/stolen").status_code == 503
        revoked = member.within(60).expiring("revoked", ttl=recipes.TOKEN_SECONDS)
        with revoked.changes() as changes:
            assert client.post("/revoke/stolen").status_code == 503
            assert next(changes).key == "stolen"


@pytest.mark.sockets
def test_the_flask_application_accepts_no_token_while_it_catches_up(monkeypatch, tmp_path):
    pytest.importorskip("flask")
    monkeypatch.setenv("TRIO_GOSSIP_STORE", str(tmp_path / "gossip.db"))

    with trio_gossip.start_member(bind="127.0.0.1:0", store=None) as ready:
        member = Unready(ready)
        monkeypatch.setattr(trio_gossip, "start_member", lambda **_options: member)
        client = runpy.run_path(str(ROOT / "docs/examples/tokens_app.py"))["app"].test_client()
        assert client.get("/check/good").status_code == 503
        member.is_ready = True
        assert client.get("/check/good").json == {"revoked": False}


def play_with_keepers(path, test):
    """Run a test with the members ``a`` and ``b``, and two keepers that share a host and a file."""
    network = AsyncioNetwork()

    async def keeper(_name):
        async with open_member(join=["a"], tags={"codes": "keeper"}) as cluster:
            strict_codes.keep_codes(cluster, path)
            await asyncio.Event().wait()

    async def main():
        async with (
            network.clusters("a", "b") as (a, b),
            network.programs(keeper, "keeper-1", "keeper-2", host="vault"),
        ):
            await network.wait_agreed()
            await test(network, a, b)

    network.run(main)


def test_a_strict_code_wins_once_in_a_race_and_after_a_restart(tmp_path):
    async def test(network, a, b):
        raced, kept = [await strict_codes.issue_code(a, user) for user in ("ann", "bob")]
        calls = [strict_codes.redeem_code(member, raced) for member in (a, b) * 3]
        assert [user for user in await asyncio.gather(*calls) if user] == ["ann"]

        for name in ("keeper-1", "keeper-2"):
            await network.restart(name)
        await network.wait_agreed()
        assert await strict_codes.redeem_code(b, raced) is None
        assert await strict_codes.redeem_code(b, kept) == "bob"
        assert await strict_codes.redeem_code(b, "made up") is None

    play_with_keepers(tmp_path / "codes.db", test)


def test_a_strict_code_works_only_on_the_side_of_its_keepers(tmp_path):
    async def test(network, a, b):
        code = await strict_codes.issue_code(b, "ann")
        with network.isolate(b):
            assert await strict_codes.redeem_code(a, code) == "ann"
            with pytest.raises((TimeoutError, PeerUnreachableError)):
                await strict_codes.redeem_code(b, code)
        await network.wait_agreed()
        assert await strict_codes.redeem_code(b, code) is None

    play_with_keepers(tmp_path / "codes.db", test)


def test_a_strict_code_expires(tmp_path, monkeypatch):
    async def test(_network, a, _b):
        code = await strict_codes.issue_code(a, "ann")
        later = time.time() + recipes.CODE_SECONDS + 1
        monkeypatch.setattr(strict_codes, "time", SimpleNamespace(time=lambda: later))
        assert await strict_codes.redeem_code(a, code) is None

    play_with_keepers(tmp_path / "codes.db", test)
