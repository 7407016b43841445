"""Whom a member asks whether it is established, and who may abstain."""

from functools import partial

import trio

from tests.drivers import driver_of
from tests.runtime.scripted_calls import serve_calls
from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip._runtime.finding.finder import Finder
from trio_gossip.services._finding.canvass import ESTABLISHED, PEERS_ASKED


async def test_peers_that_say_no_do_not_make_a_member_ask_the_whole_cluster(
    nursery, autojump_clock
):
    async def say_no(request):
        requests.append(request)
        return b""

    requests = []
    me = await ScriptedCluster.start(nursery)
    for number in range(2 * PEERS_ASKED):
        me.add(f"peer-{number}").serve = partial(serve_calls, say_no)
    assert not await me.feature(Finder).has_established_peer("pods")
    assert len(requests) == PEERS_ASKED


async def test_a_member_abstains_only_if_the_question_names_a_seed(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        await b.wait_ready()
        client = driver_of(a).features.rpc_client
        assert await client.ask(b.local, ESTABLISHED, b"pods") == b"abstain"
        assert await client.ask(b.local, ESTABLISHED, b"") == b"yes"


async def test_a_question_that_is_open_at_a_stop_is_no_unfinished_work(gossip_network, caplog):
    async def hang(_question):
        asked.set()
        await trio.sleep_forever()

    asked = trio.Event()
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        driver_of(b).features.rpc_server.by_name[ESTABLISHED].call = hang
        nursery.start_soon(driver_of(a).features.rpc_client.ask, b.local, ESTABLISHED, b"")
        await asked.wait()
        with trio.fail_after(2):
            await a.leave()
        nursery.cancel_scope.cancel()
    assert "unfinished work" not in caplog.text
