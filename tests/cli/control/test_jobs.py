"""The ``jobs`` command, against a real agent in a cluster with a program that runs jobs."""

import json
from functools import partial

import pytest
import trio

from tests.cli.processes import PATIENCE, agent, command
from trio_gossip import open_member
from trio_gossip.cli.control.jobs import _lines


def test_the_table_has_a_line_for_each_job_and_keeps_control_characters_out():
    waiting = {
        "key": "a\x1b[2J",
        "tag": "",
        "state": "waiting",
        "runners": [],
        "offers": [*"vwxyz"],
    }
    running = waiting | {
        "key": "b",
        "state": "running",
        "runners": [{"name": "v"}],
        "offers": ["v"],
    }
    lines = list(_lines({"jobs": [waiting, running]}))
    assert [line.split() for line in lines[:1] + lines[2:]] == [
        ["key", "state", "runner", "offered", "by"],
        ["b", "running", "v", "v"],
        [],
        ["1", "waiting,", "1", "running"],
    ]
    assert lines[1].endswith("v, w, x and 2 more")
    assert "\x1b" not in lines[1]
    assert list(_lines({"jobs": []})) == ["no jobs"]


@pytest.mark.long
@pytest.mark.sockets
async def test_an_agent_lists_the_jobs_of_a_program(tmp_path):
    control = ("--control", str(tmp_path / "socket"))
    keys = [f"mailbox/{number:03}/{'x' * 100}" for number in range(500)]  # several chunks
    async with (
        agent("observer", *control) as (_, address),
        open_member("worker", "127.0.0.1:0", join=[address], tags={"role": "w"}) as worker,
        trio.open_nursery() as nursery,
    ):
        for key in keys:
            nursery.start_soon(partial(worker.run_while_owner, tag="role"), key, trio.sleep_forever)
        with trio.fail_after(PATIENCE):
            while not (await command("jobs", *control)).stdout.endswith("\n500 running\n"):
                pass
        (job,) = json.loads((await command("jobs", "mailbox/007", "--json", *control)).stdout)[
            "jobs"
        ]
        assert (job["key"], job["tag"], job["offers"]) == (keys[7], "role", ["worker"])
        assert [runner["name"] for runner in job["runners"]] == ["worker"]
        nursery.cancel_scope.cancel()
