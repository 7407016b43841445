"""Tests of the section of pytest's summary that lists failed assertions of handlers and jobs."""

from __future__ import annotations

import pytest

from tests.testing.nested_pytest import run_pytest
from tests.tiers import last_in_ci
from trio_gossip.testing.kit.assertions import PLACES_MAX, FailedAssertions

pytest_plugins = ["pytester"]

TESTS = """
import asyncio
import logging

import pytest
import trio

from trio_gossip import AnswerError
from trio_gossip.testing import AsyncioNetwork


async def test_handler(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("check")
        async def check(question):
            if not question.payload:
                raise ValueError("after this line of the log, repeats are only counted")
            assert len(question.payload) == 2

        for payload in (b"", b"x", b"y"):
            with pytest.raises(AnswerError):
                await a.ask("b", "check", payload)


def test_job():
    network = AsyncioNetwork()

    async def fail():
        assert "left" == "right"

    async def job():
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    async def main():
        async with network.clusters("a") as (a,):
            a.add_every("report", 60, job)
            await network.run_for(61)

    logging.disable()
    network.run(main)


async def test_sound(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        await a.run_once("fine", trio.sleep, 0)
"""


@pytest.mark.long
@pytest.mark.parametrize("workers", last_in_ci(["-n0", "-n1"]))
def test_failed_assertions_are_listed_and_change_no_outcome(pytester, workers):
    pytester.makeini("[pytest]\nfilterwarnings = error\n")
    pytester.makepyfile(test_it=TESTS)
    result = run_pytest(pytester, "-q", workers, plugins="trio xdist")
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(
        [
            "*= failed assertions in handlers and jobs =*",
            "A member survives these*",
            "test_it.py::test_handler",
            "  test_it.py:18, in the handler 'check' of b (2 times): assert 1 == 2",
            "test_it.py::test_job",
            "  test_it.py:29, in the job 'report' of a: assert 'left' == 'right'",
            "3 passed*",
        ],
        consecutive=True,
    )
    assert "failed assertions" not in run_pytest(pytester, "-k", "sound").stdout.str()


def test_only_assertions_are_kept_and_those_past_the_limit_are_counted():
    failed = FailedAssertions()
    failed.add("a job", ValueError())
    for number in range(PLACES_MAX + 2):
        failed.add(f"job {number}", AssertionError("first\x1b\nsecond"))
    lines = failed.take()
    assert lines[0] == r"an unknown line, in job 0: first\x1b"
    assert lines[PLACES_MAX:] == ["and 2 more elsewhere"]
    assert failed.take() == []
