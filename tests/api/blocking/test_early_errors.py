"""Which mistakes fail at their call on asyncio, although the member does the work later."""

import asyncio

import pytest

from trio_gossip import LocalProtocolError
from trio_gossip.services._presence import tables
from trio_gossip.testing import AsyncioNetwork


def run(test):
    network = AsyncioNetwork()

    async def main():
        async with network.cluster("a") as a:
            await test(a)

    network.run(main)


def test_an_entry_beyond_the_limit_raises_at_its_block(monkeypatch):
    monkeypatch.setattr(tables, "ENTRIES_MAX", 1)

    async def test(a):
        with a.presence.enter("lobby", "ann"):
            await asyncio.sleep(0.1)
            with pytest.raises(LocalProtocolError), a.presence.enter("lobby", "bob"):
                pass

    run(test)


def test_a_once_only_job_with_wrong_arguments_raises_before_it_is_offered():
    async def migrate(version):
        pass

    async def test(a):
        with pytest.raises(TypeError, match="cannot be called as a job"):
            a.run_once("migrate", migrate)

    run(test)


def test_a_periodic_job_with_wrong_arguments_fails_each_run_and_stays_on_offer(caplog):
    async def report(day):
        pass

    async def test(a):
        offer = asyncio.create_task(a.run_every("report", 1, report))
        await asyncio.sleep(3)
        assert not offer.done()
        offer.cancel()
        await asyncio.wait([offer])

    run(test)
    assert "missing 1 required positional argument" in caplog.text
