"""Whom a member asks whether it is established, and who may abstain."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from tests.drivers import driver_of
from trio_gossip import Config
from trio_gossip._runtime.finding.refusals import ESTABLISHED, RefusalJudge
from trio_gossip.services._finding.canvass import PEERS_ASKED


async def test_peers_that_say_no_do_not_make_a_member_ask_the_whole_cluster():
    host = Mock(config=Config.lan(name="me"))
    peers = [SimpleNamespace(name=f"peer-{life}", life=life) for life in range(2 * PEERS_ASKED)]
    host.engine.members.return_value = peers
    client = Mock(ask=AsyncMock(return_value=b""))
    judge = RefusalJudge(host, readiness=Mock(), finding=Mock(), client=client, server=Mock())
    assert not await judge.has_established_peer("pods")
    assert client.ask.await_count == PEERS_ASKED


async def test_a_member_abstains_only_if_the_question_names_a_seed(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        await b.wait_ready()
        client = driver_of(a).features.rpc_client
        assert await client.ask(b.local, ESTABLISHED, b"pods") == b"abstain"
        assert await client.ask(b.local, ESTABLISHED, b"") == b"yes"
