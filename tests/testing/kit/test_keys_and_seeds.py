"""Keys apply in the kit, and ``wait_agreed`` says what keeps members apart."""

import asyncio

import pytest
import trio

from trio_gossip import ConfigError, JoinError, Key, Keyring, KeyringError, open_member
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)
OURS = {"keyring": Keyring([OLD])}


@pytest.fixture(params=[GossipNetwork, AsyncioNetwork])
def network(request, gossip_seed):
    return request.param(gossip_seed)


def programs(network, *names, host=None, **arguments):
    async def main(name):
        async with open_member(**arguments):
            await (asyncio if isinstance(network, AsyncioNetwork) else trio).Event().wait()

    return network.programs(main, *names, host=host)


async def disagreement(network):
    try:
        await network.wait_agreed(within=3)
    except (trio.TooSlowError, TimeoutError) as error:
        return str(error)
    return ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "second", "size"),
    [
        (OURS, OURS, 2),
        (OURS, {"keyring": Keyring([NEW])}, 1),
        (OURS, {}, 1),
        (OURS, OURS | {"label": "x"}, 1),
        ({"label": "x"}, {"label": "x"}, 2),
        ({"label": "x"}, {"label": "y"}, 1),
        (OURS | {"accept_plain": True, "send_plain": True}, {}, 2),
        (OURS | {"wire": "memberlist"}, OURS | {"wire": "memberlist"}, 2),
    ],
)
def test_members_join_only_if_their_keys_and_labels_fit(network, first, second, size):
    async def test():
        async with network.cluster("a", **first) as a, programs(network, "b", join="a", **second):
            await network.run_for(2)
            assert len(a.members()) == size

    network.run(test)


@pytest.mark.long
def test_another_key_is_named_as_the_cause(network):
    async def test():
        async with programs(network, "a", keyring=Keyring([NEW])):
            with pytest.raises(JoinError, match="key"):
                async with network.cluster("c", join="a", **OURS):
                    pass
            async with programs(network, "b", join="a", **OURS):
                text = await disagreement(network)
                assert "key" in text.partition("b reports: ")[2], text

    network.run(test)


@pytest.mark.long
def test_a_rotation_reaches_every_member_and_is_not_saved(network, tmp_path):
    Keyring([OLD]).save(path := tmp_path / "cluster.keys")
    keyring = Keyring.load(path, autosave=True)

    async def test():
        async with (
            network.clusters("a", "b", keyring=keyring),
            programs(network, "c", join="a", keyring=path) as (c,),
        ):
            await network.wait_agreed()
            await c.keys.install(NEW)
            await c.keys.use(NEW)
            await c.keys.remove(OLD)
            async with network.cluster("d", join="b", keyring=Keyring([NEW])) as d:
                await network.wait_agreed()
                for name in ("a", "c"):
                    await network.crash(name)
                await network.restart("b", join=())
                with pytest.raises(JoinError, match="key"):
                    await d.join(["b"])

    network.run(test)
    assert keyring.list() == Keyring.load(path).list() == (OLD,)


@pytest.mark.long
@pytest.mark.parametrize("host", [None, "one"])
def test_a_key_file_that_only_production_has_is_ignored_with_a_warning(network, host, caplog):
    keys = {
        "keyring": "/nonexistent/secrets/gossip/keys",
        "accept_plain": True,
        "label": "x",
    }

    async def test():
        async with network.cluster("a"), programs(network, "b", host=host, join="a", **keys):
            await network.wait_agreed()

    network.run(test)
    assert "b runs without keys" in caplog.text


async def test_other_mistakes_fail_at_the_call(gossip_network, tmp_path):
    (empty := tmp_path / "empty.keys").touch(0o600)
    for start in (open_member, gossip_network.cluster):
        for arguments, error, text in [
            ({"keyring": empty}, KeyringError, "no key found"),
            ({"keyring": OLD.text}, FileNotFoundError, "a key was given instead of a path"),
            ({"keyring": [OLD]}, TypeError, "must be a Keyring"),
            ({"accept_plain": True}, ConfigError, "needs keyring"),
        ]:
            with pytest.raises(error, match=text):
                async with start("a", **arguments):
                    pass


@pytest.mark.long
def test_a_run_with_random_keys_is_repeatable(gossip_seed):
    async def play(network):
        keys = {"keyring": Keyring([Key.generate()])}
        async with (
            network.clusters("a", "b", **keys) as (a, _),
            programs(network, "c", join="a", **keys),
        ):
            await a.keys.install(Key.generate())
            await network.crash("b")
            async with network.cluster("b"):  # has no keys, but receives encrypted packets
                network.lossy(0.2)
                await network.run_for(5)

    first, second = GossipNetwork(gossip_seed), GossipNetwork(gossip_seed)
    first.run(play, first)
    second.run(play, second)
    assert first.trace.diff(second.trace) == ""


@pytest.mark.long
def test_missing_seeds_are_named_only_until_the_members_have_met(network):
    async def test():
        async with programs(network, "a", "b") as (a, b):
            assert "a and b are on different hosts and have no seed" in await disagreement(network)
            await b.join(["a"])
            await network.wait_agreed()
            network.isolate("b")
            await a.wait_member("b", state="failed")
            text = await disagreement(network)
            assert "a does not see b" in text
            assert "no seed" not in text

    network.run(test)


@pytest.mark.long
def test_an_unreachable_seed_is_not_called_missing(network):
    async def test():
        async with programs(network, "a"):
            network.firewall(target="a")
            async with programs(network, "b", join="a"):
                assert (await disagreement(network)).endswith("b does not see a")

    network.run(test)


@pytest.mark.long
@pytest.mark.parametrize("seed", ["127.0.0.1:7946", "127.0.0.2", "[::1]:7946", "localhost"])
def test_a_loopback_seed_is_named_until_the_members_have_met(network, seed):
    async def test():
        async with programs(network, "a", "b", join=[seed]) as (a, b):
            text = await disagreement(network)
            assert f"b's seed {seed!r} is a loopback address" in text
            assert "pass join=['a'] to open_member, or start them with the same host=" in text
            await b.join(["a"])
            await network.wait_agreed()
            network.isolate("b")
            await a.wait_member("b", state="failed")
            assert (await disagreement(network)).startswith("no agreement")
            assert "loopback" not in await disagreement(network)

    network.run(test)


@pytest.mark.long
@pytest.mark.parametrize(("joiner", "target"), ["ab", "ba"])
def test_the_member_with_the_loopback_seed_is_told_where_to_join(network, joiner, target):
    async def test():
        seeds = {joiner: ["127.0.0.1"], target: []}
        async with programs(network, "a", join=seeds["a"]), programs(network, "b", join=seeds["b"]):
            text = await disagreement(network)
            assert f"{joiner}'s seed '127.0.0.1'" in text
            assert f"join=[{target!r}]" in text

    network.run(test)


@pytest.mark.long
def test_a_loopback_seed_is_not_blamed_beside_another_seed(network):
    async def test():
        async with programs(network, "a"):
            network.firewall(target="a")
            async with programs(network, "b", join=["127.0.0.1", "a"]):
                assert (await disagreement(network)).endswith("b does not see a")

    network.run(test)


@pytest.mark.long
def test_seeds_may_come_from_an_iterator(network):
    async def test():
        async with programs(network, "a"), programs(network, "b", join=iter(["a"])):
            assert await disagreement(network) == ""

    network.run(test)
