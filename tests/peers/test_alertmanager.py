"""A Python member in an Alertmanager cluster."""

from __future__ import annotations

import pytest
import trio

from tests.peers.programs import (
    PATIENCE,
    PORT,
    alertmanager,
    needs_alertmanager,
    new_host,
    python_example,
    until,
)
from tests.project.pages import load
from trio_gossip import Config, MessageReceived, open_member

pytestmark = [pytest.mark.peers, needs_alertmanager]

ONLY_AT_JOINS = ["--cluster.pushpull-interval=1h"]
"""Options that keep a periodic push/pull from repairing a lost broadcast."""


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


async def test_the_guides_program_reads_and_adds_silences_and_refills_an_empty_alertmanager(
    tmp_path,
):
    async with alertmanager("first", tmp_path, *ONLY_AT_JOINS) as first:
        first.silence("old")
        example = python_example("alertmanager_silences.py", tmp_path, first.address, "DiskFull")
        async with example as python:
            both = {"old": "Test", "set from Python": "DiskFull"}
            await python.prints(str(sorted(both)))
            await until(lambda: first.silences() == both)
            assert first.complaints() == []
            first.process.kill()
            async with alertmanager(
                "empty", tmp_path, *ONLY_AT_JOINS, join=python.address
            ) as empty:
                await until(lambda: empty.silences() == both)


async def test_short_and_long_silences_travel_both_ways_and_an_expired_one_stays_so(tmp_path):
    state = load("examples", "alertmanager_silences").Silences()
    long = "x" * 3000  # too long for gossip

    def comments():
        return {silence.comment for silence in list(state.by_id.values())}

    async with alertmanager("go", tmp_path, *ONLY_AT_JOINS) as go:
        old = go.silence("old")
        where = f"{new_host()}:{PORT}"
        settings = Config.lan(name="py", wire="memberlist", push_pull_interval=3600)
        async with open_member("py", where, join=[go.address], config=settings) as member:
            replica = await member.replicate("all", snapshot=state.snapshot, merge=state.merge)
            assert comments() == {"old"}
            stale = state.snapshot()

            go.silence("go")
            go.silence("go" + long)
            replica.publish(state.add("Test", "py"))
            replica.publish(state.add("Test", "py" + long))
            everything = {"old", "go", "go" + long, "py", "py" + long}
            await until(lambda: comments() == go.silences().keys() == everything)

            active = state.by_id[old]
            go.amtool("expire", old)
            await until(lambda: state.by_id[old] != active)
            state.merge(stale)
            assert state.by_id[old] != active
        assert go.complaints() == []
