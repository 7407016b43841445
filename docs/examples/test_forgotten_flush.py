"""A test that fails on purpose, to show the story in its report."""

import pytest

pytestmark = pytest.mark.xfail(reason="the handler lacks a flush", strict=True)


async def test_a_visit_is_remembered(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("visit")
        async def visit(question):
            b.expiring("pages", ttl=60).set("seen/7", question.payload)

        await a.ask("b", "visit", b"yes", timeout=5)
        await gossip_network.crash("b")
        await gossip_network.run_for(1)
        assert a.expiring("pages", ttl=60).get("seen/7") == b"yes"
