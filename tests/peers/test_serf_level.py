"""Python members that speak Serf's own protocol, checked against the agents' output and logs."""

from __future__ import annotations

import base64
import os

import pytest
import trio

from tests.peers.programs import PATIENCE, PORT, needs_serf, new_host, serf, until
from trio_gossip import Config, MessageReceived, open_member
from trio_gossip_transports import Key, Keyring

pytestmark = [pytest.mark.peers, needs_serf]

QUERY_HANDLER = "-event-handler=query:load=cat >/dev/null; echo $SERF_SELF_NAME"


def open_python_member(agent, **options):
    where = f"{new_host()}:{PORT}"
    settings = Config.lan(name="py", wire="serf")
    return open_member("py", where, join=[agent.address], config=settings, **options)


def ask(agent, command, *arguments):
    return trio.to_thread.run_sync(lambda: agent.ask(command, *arguments))


async def test_serf_agents_see_a_member_join_leave_and_rejoin(tmp_path):
    async with serf("s1", tmp_path) as one, serf("s2", tmp_path, join=one.address) as two:
        for _ in range(2):
            async with open_python_member(one):
                await until(lambda: one.sees("py") and two.sees("py"))
            await until(lambda: one.sees("py", "left") and two.sees("py", "left"))
        assert "EventMemberFailed" not in one.log + two.log
        assert [*one.complaints(), *two.complaints()] == []


async def test_user_events_and_queries_work_in_both_directions(tmp_path):
    async with (
        serf("s1", tmp_path, QUERY_HANDLER) as one,
        serf("s2", tmp_path, QUERY_HANDLER, join=one.address) as two,
        open_python_member(one, tags={"role": "python"}) as member,
    ):
        await member.wait_member("s2")
        await until(lambda: one.sees("py") and two.sees("py"))

        @member.answers("hello")
        async def hello(question):
            return b"to " + question.sender.encode() + question.payload

        with member.events() as events, trio.fail_after(PATIENCE):
            await ask(two, "event", "deploy", "now")
            while True:
                event = await anext(events)
                if isinstance(event, MessageReceived):
                    assert (event.name, event.payload) == ("deploy", b"now")
                    break
        member.broadcast(b"later", name="from-python")
        await until(lambda: all("user-event: from-python" in each.log for each in (one, two)))

        filters = ["-tag=role=^py", "-relay-factor=1", "-timeout=1s"]
        output = await ask(one, "query", *filters, "hello", "!")
        assert "Response from 'py': to s1!" in output
        assert "Total Acks: 1" in output
        assert "Successfully contacted all live nodes" in await ask(two, "reachability")
        with trio.fail_after(PATIENCE):
            assert await member.ask("s2", "load") == b"s2\n"
            async with member.ask_all("in=go", "load") as replies:
                assert sorted([reply async for reply in replies]) == [
                    ("s1", b"s1\n"),
                    ("s2", b"s2\n"),
                ]
        assert [*one.complaints(), *two.complaints()] == []


@pytest.mark.parametrize("autosave", [True, False])
async def test_keys_can_be_rotated_from_serf_and_from_python(tmp_path, autosave):
    first, second, third = (Key(os.urandom(32)) for _ in range(3))
    Keyring([first]).save(tmp_path / "keys")
    ring = Keyring.load(tmp_path / "keys", autosave=autosave)
    text = base64.b64encode(second.secret).decode()
    key = base64.b64encode(first.secret).decode()
    async with (
        serf("s1", tmp_path, key=key) as one,
        serf("s2", tmp_path, key=key, join=one.address) as two,
        open_python_member(one, keyring=ring) as member,
    ):
        await member.wait_member("s2")
        await until(lambda: one.sees("py") and two.sees("py"))
        for option, keys in (
            (f"-install={text}", (first, second)),
            (f"-use={text}", (second, first)),
            (f"-remove={key}", (second,)),
        ):
            assert await ask(one, "keys", option)
            assert ring.list() == keys
        assert not (await member.keys.install(third)).failed
        assert not (await member.keys.use(third)).failed
        assert not (await member.keys.remove(second)).failed
        output = await ask(two, "keys", "-list")
        assert f"{base64.b64encode(third.secret).decode()}  [3/3]" in output
        assert text not in output
        unsaved = "not saved, so a restart brings back the old keys"
        assert [*one.complaints(unsaved), *two.complaints(unsaved)] == []
        assert [each.log.count(unsaved) for each in (one, two)] == ([0, 0] if autosave else [3, 1])
