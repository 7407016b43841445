"""``label=`` separates clusters on every wire protocol, with and without encryption."""

import asyncio

import pytest
import trio

from tests.cli.processes import agent
from trio_gossip import Config, ConfigError, JoinError, open_member, start_member
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"


def names(cluster):
    return sorted(member.name for member in cluster.members())


@pytest.mark.long
@pytest.mark.parametrize("has_keys", [False, True])
@pytest.mark.parametrize("wire", ["native", "memberlist", "serf"])
async def test_only_members_with_the_same_label_can_join(wire, has_keys):
    keyring = Keyring([Key.generate()]) if has_keys else None
    config = Config.lan(name="x", wire=wire, leave_linger=0.0)
    settings = {"keyring": keyring, "plain": not has_keys, "config": config}
    async with open_member("a", HERE, label="köln", **settings) as a:
        seeds = [a.local.address]
        for other in ("", "bonn"):
            outsider = open_member("c", HERE, join=seeds, label=other, start_timeout=2, **settings)
            async with outsider as c:
                assert names(c) == ["c"]
        async with open_member("b", HERE, join=seeds, label="köln".encode(), **settings) as b:
            assert names(b) == ["a", "b"]
            with trio.fail_after(30):
                await a.wait_member("b")
                await a.ping("b")
            assert names(a) == ["a", "b"]


@pytest.mark.long
async def test_calls_work_with_a_label_of_maximum_length():
    label = "x" * 255
    async with (
        open_member("a", HERE, label=label) as a,
        open_member("b", HERE, label=label, join=[a.local.address]) as b,
    ):

        @a.answers("echo")
        async def echo(question):
            return question.payload

        with trio.fail_after(30):
            for size in (0, 10, 60_000):
                assert await b.ask("a", "echo", bytes(size)) == bytes(size)


@pytest.mark.long
@pytest.mark.parametrize("has_keys", [False, True])
async def test_a_program_joins_an_agent_with_its_label(tmp_path, has_keys):
    keyring, options = None, ["--no-control", "--label", "köln"]
    if has_keys:
        keyring = tmp_path / "keys"
        Keyring([Key.generate()]).save(keyring)
        options += ["--keyring", str(keyring)]
    async with (
        agent("a", *options) as (_, at),
        open_member("b", HERE, join=[at], keyring=keyring, label="köln") as b,
    ):
        assert names(b) == ["a", "b"]


@pytest.mark.long
def test_threads_and_asyncio_take_a_label():
    async def join(seed, label):
        async with open_member("b", HERE, join=[seed], label=label) as b:
            return names(b)

    with start_member("a", HERE, label="shop") as a:
        with pytest.raises(JoinError):
            asyncio.run(join(a.local.address, "bank"))
        assert asyncio.run(join(a.local.address, "shop")) == ["a", "b"]


@pytest.mark.parametrize(
    ("label", "error", "text"),
    [
        ("ö" * 128, ConfigError, "label has 256 bytes, at most 255"),
        ("\ud800", ConfigError, "label cannot be encoded"),
        (7, TypeError, "label must be a str or bytes, not int"),
    ],
    ids=["long", "surrogate", "number"],
)
async def test_a_bad_label_is_refused(label, error, text):
    with pytest.raises(error, match=text):
        async with open_member("a", HERE, label=label):
            raise AssertionError("the block must not be entered")
