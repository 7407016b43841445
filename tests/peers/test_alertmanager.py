"""A Python member in an Alertmanager cluster."""

from __future__ import annotations

import pytest
import trio

from tests.peers.programs import PATIENCE, PORT, alertmanager, needs_alertmanager, new_host, until
from trio_gossip import Config, MessageReceived, open_member

pytestmark = [pytest.mark.peers, needs_alertmanager]


async def test_alertmanagers_list_a_python_member_and_it_receives_silences(tmp_path):
    async with (
        alertmanager("a1", tmp_path) as one,
        alertmanager("a2", tmp_path, join=one.address) as two,
    ):
        settings = Config.lan(name="py", wire="memberlist")
        where = f"{new_host()}:{PORT}"
        async with open_member("py", where, join=[one.address], config=settings) as member:
            await until(lambda: "py" in one.peers() and "py" in two.peers())
            assert len(member.members()) == 3
            with member.events() as events, trio.fail_after(PATIENCE):
                two.silence()
                async for event in events:
                    if isinstance(event, MessageReceived) and b"alertname" in event.payload:
                        break
        await until(lambda: "py" not in one.peers() and "py" not in two.peers())
        assert [line for line in one.complaints() + two.complaints() if "py" in line] == []
