"""The agent reports what happens between its first packet and its first line."""

import json

import pytest

from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip._runtime.join import Joiner
from trio_gossip.cli.agent.agent import _Agent
from trio_gossip.cli.agent.command import _agent_settings
from trio_gossip.cli.terminal import Stop

pytestmark = pytest.mark.sockets


async def test_a_member_that_joins_while_the_agent_starts_is_printed(monkeypatch, capfd):
    run, stop = Joiner.run, Stop()

    async def run_after_a_join(joiner, *, task_status):
        await early.join([driver_of(joiner).engine.local.address])
        stop.ask()
        await run(joiner, task_status=task_status)

    options = {"name": "late", "bind": "127.0.0.1:0", "json": True, "control": False}
    async with open_member("early", "127.0.0.1:0", leave_linger=0.0) as early:
        monkeypatch.setattr(Joiner, "run", run_after_a_join)
        await _Agent(_agent_settings(options | {"changes": {"leave_linger": 0.0}}), stop).run()
    lines = [json.loads(line) for line in capfd.readouterr().out.splitlines()]
    found = [(each["event"], each["member"]["name"]) for each in lines[:2]]
    assert found == [("started", "late"), ("member_joined", "early")]
