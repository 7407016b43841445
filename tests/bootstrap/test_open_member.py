"""Starting a member with a single call, as the README does."""

import sys

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    Config,
    JoinError,
    MemberFailed,
    MemberLeft,
    QuestionRefusedError,
    open_member,
)
from trio_gossip._bootstrap import member as bootstrap
from trio_gossip._runtime.rpc import server
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"


async def test_open_member_applies_seeds_keyring_tags_and_cluster_name(tmp_path):
    file = tmp_path / "keys"
    Keyring([Key.generate()]).save(file)
    # The profile gives a join one second, which a pause of the machine can use up.
    config = Config.local(name="x", stream_timeout=10.0)
    settings = {"keyring": file, "cluster": "shop", "config": config}
    async with (
        open_member("a", HERE, tags={"role": "web"}, **settings) as a,
        open_member("b", HERE, join=[a.local.address], **settings) as b,
    ):
        with trio.fail_after(30):
            assert (await a.wait_member("b")).name == b.local.name == "b"
        assert b.statistics().keys == 1
        assert [member.name for member in b.members(tag="role=web")] == ["a"]
        with pytest.raises(JoinError, match="belongs to the cluster 'shop'"):
            async with open_member("c", HERE, join=[a.local.address], keyring=file, cluster="bank"):
                raise AssertionError("the block must not be entered")


@pytest.mark.parametrize("form", ["{}", " {}\n", '["{}"]'])
async def test_a_key_given_as_the_keyring_path_is_omitted_from_the_error(form):
    key = Key(bytes(range(32))).text
    # On Windows, a name with a quote or a newline is invalid rather than missing.
    expected = OSError if sys.platform == "win32" else FileNotFoundError
    with pytest.raises(expected, match=r"use Keyring\(\[key\]\)") as caught:
        async with open_member("a", HERE, keyring=form.format(key)):
            raise AssertionError("the block must not be entered")
    assert key not in f"{caught.value} {caught.value!r}"


async def test_a_member_starts_alone_and_retries_if_no_seed_responds(caplog):
    with trio.socket.socket() as closed:
        await closed.bind(("127.0.0.1", 0))
        seed = f"127.0.0.1:{closed.getsockname()[1]}"
        async with open_member("a", HERE, join=[seed]) as a:
            assert [member.name for member in a.members()] == ["a"]
    assert "retrying in the background" in caplog.text


@pytest.mark.long
async def test_a_member_starts_alone_and_retries_if_its_seed_is_busy(caplog, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.join.BUSY_TIMEOUTS", 0.3)  # one more attempt
    short_timeout = Config.local(name="b", stream_timeout=0.6)
    async with open_member("a", HERE) as a:
        driver_of(a).engine._components.push_pull.responders = a.config.sync_concurrent_max
        async with open_member("b", HERE, join=[a.local.address], config=short_timeout) as b:
            assert len(b.members()) == 1
    assert "retrying in the background" in caplog.text


async def test_a_name_that_is_taken_is_an_error():
    async with open_member("a", HERE) as a:
        with pytest.raises(JoinError, match="the name a is taken"):
            async with open_member("a", HERE, join=[a.local.address]):
                raise AssertionError("the block must not be entered")


@pytest.mark.long
@pytest.mark.parametrize("wrap", [lambda each: each, lambda each: BaseExceptionGroup("", [each])])
async def test_ctrl_c_leaves_gracefully_even_inside_an_exception_group(wrap):
    async with open_member("a", HERE) as a:
        with a.events() as events:
            with pytest.raises((KeyboardInterrupt, BaseExceptionGroup)):
                async with open_member("b", HERE, join=[a.local.address]):
                    raise wrap(KeyboardInterrupt())
            with trio.fail_after(30):
                while not isinstance(event := await anext(events), MemberLeft):
                    assert not isinstance(event, MemberFailed)


async def test_config_values_apply_unless_an_argument_overrides_them():
    config = Config.lan(name="x", cluster="shop", tags={"role": "web"})
    async with open_member("a", HERE, config=config) as a:
        assert (a.local.name, a.local.tags) == ("a", {"role": "web"})
        with pytest.raises(JoinError, match="belongs to the cluster 'shop'"):
            async with open_member("b", HERE, join=[a.local.address], cluster="bank"):
                raise AssertionError("the block must not be entered")


async def test_calls_during_the_start_wait_for_their_handlers(monkeypatch):
    monkeypatch.setattr(server, "STARTUP_SECONDS", 0.0)
    join, results = bootstrap.wait_for_start, {}

    async def ask(name):
        await a.wait_member("b")
        try:
            results[name] = await a.ask("b", name, b"hello")
        except QuestionRefusedError as error:
            results[name] = str(error)

    async def echo(question):
        return question.payload

    async def join_until_both_calls_wait(member, *rest, **options):
        await join(member, *rest, **options)
        while driver_of(member).features.rpc_server.unregistered.free > server.ANSWERS_DEFAULT - 2:
            assert not results
            await trio.lowlevel.checkpoint()

    async def start_b():
        async with open_member("b", HERE, join=[a.local.address]) as b:
            b.answers("echo", limit=1)(echo)
            await done.wait()

    done = trio.Event()
    async with open_member("a", HERE) as a, trio.open_nursery() as outer:
        monkeypatch.setattr(bootstrap, "wait_for_start", join_until_both_calls_wait)
        outer.start_soon(start_b)
        with trio.fail_after(30):
            async with trio.open_nursery() as calls:
                calls.start_soon(ask, "echo")
                calls.start_soon(ask, "other")
            assert results == {"echo": b"hello", "other": "b: no handler named 'other'"}
            assert await a.ask("b", "echo", b"again") == b"again"
        done.set()
