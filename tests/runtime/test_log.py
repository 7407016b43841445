"""The log messages that let an operator follow a member."""

from __future__ import annotations

import logging

import pytest
import trio

from tests.clocks import START
from tests.drivers import driver_of
from tests.runtime.world import soon
from trio_gossip._runtime.journal import LINES_BURST
from trio_gossip.engine.outputs import Remark


def lines(caplog):
    return [text.partition(" (")[0] for text in caplog.messages if "without encryption" not in text]


@pytest.mark.long
async def test_failures_and_leaves_are_logged(world, caplog):
    caplog.set_level(logging.INFO, "trio_gossip")
    a = await world.start("a")
    caplog.clear()
    b = await world.start("b")
    await b.join(["10.0.0.1"])
    await soon(a.wait_member, "b")
    caplog.clear()
    await world.kill("b")
    await soon(a.wait_member, "b", state="failed")
    assert lines(caplog)[-1] == "b failed"
    c = await world.start("c")
    await c.join(["10.0.0.1"])
    caplog.clear()
    await c.leave()
    await trio.sleep(1)
    assert "c left" in lines(caplog)


async def test_changes_beyond_the_rate_limit_are_logged_as_a_count(world, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "trio_gossip")
    monkeypatch.setattr("trio_gossip._runtime.journal.LINES_BURST", 1.0)
    a = await world.start("a")
    await trio.sleep(1)
    caplog.clear()
    for number in range(20):
        a.update_meta(b"%d" % number)
    await trio.sleep(1)
    a.update_meta(b"last")
    assert lines(caplog) == [
        "a updated",
        "19 more membership changes were not logged",
        "a updated",
    ]
    assert LINES_BURST > 100


@pytest.mark.long
async def test_a_repeated_remark_is_logged_with_exponential_backoff(world, caplog, monkeypatch):
    """A member with a wrong address must not log a line every minute for as long as it runs."""
    monkeypatch.setattr("trio_gossip._runtime.driver.REMARK_SECONDS", 1.0)
    monkeypatch.setattr("trio_gossip._runtime.driver.REMARK_SECONDS_MAX", 60.0)
    driver = driver_of(await world.start("a"))
    caplog.clear()
    logged_at = []
    for second in [*range(250), 400, 401]:
        await trio.sleep_until(START + second)
        driver.remark(Remark("trouble", "no answer"))
        logged_at += [second] * len(caplog.messages)
        caplog.clear()
    assert logged_at == [0, 1, 3, 7, 15, 31, 63, 123, 183, 243, 400, 401]
