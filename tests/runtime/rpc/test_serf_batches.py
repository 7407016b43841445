"""Which calls on Serf's protocol share a query, and which send none."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.hosts import LoneHost, begin, member
from trio_gossip import QuestionRefusedError
from trio_gossip._runtime.drain import InFlight
from trio_gossip._runtime.readiness import Readiness
from trio_gossip._runtime.rpc.serf import EVENTS_BURST, SerfRpcClient
from trio_gossip._runtime.rpc.server import RpcServer


class QueryingHost(LoneHost):
    """A host at which each member responds to a query with its name, after a second."""

    def __init__(self, nursery):
        super().__init__(nursery)
        self.queried = []

    async def command(self, _call, _service, query):
        self.queried.append(sorted(query.members))
        await trio.sleep(1)
        for name in query.members:
            query.heard(name, name.encode())


@pytest.fixture
async def host(nursery):
    return QueryingHost(nursery)


@pytest.fixture
async def client(host):
    server = RpcServer(host, Readiness(host), host.draining)
    return SerfRpcClient(host, host.draining, server, InFlight(host.draining, "queries"))


def use_up_the_rate(client):
    """Make the next query wait, so that further calls can join it."""
    for _ in range(int(EVENTS_BURST)):
        client.announce("event", b"", None)


def ask(client, name, claim=None):
    return client.ask(member(name), "work", b"", claim)


async def test_a_waiting_call_is_sent_only_to_the_member_that_it_has_chosen(
    host, client, autojump_clock
):
    assert await ask(client, "b", lambda: True) == b"b"
    with pytest.raises(QuestionRefusedError):
        await ask(client, "c", lambda: False)
    assert host.queried == [["b"]]


async def test_equal_calls_share_a_query_unless_they_go_to_the_same_member(
    host, client, autojump_clock
):
    use_up_the_rate(client)
    results = [await begin(host.nursery, ask, client, name) for name in "bcc"]
    await trio.sleep(2)
    assert results == [[b"b"], [b"c"], [b"c"]]
    assert host.queried == [["b", "c"], ["c"]]


async def test_a_query_that_all_its_callers_have_given_up_is_not_sent(host, client, autojump_clock):
    with trio.CancelScope() as scope:
        scope.cancel()
        await ask(client, "b")
    await wait_all_tasks_blocked()
    assert not host.queried


async def test_a_call_does_not_join_a_query_that_has_just_been_given_up(client, autojump_clock):
    use_up_the_rate(client)
    with trio.CancelScope() as scope:
        trio.lowlevel.current_trio_token().run_sync_soon(scope.cancel)
        await ask(client, "b")
    assert await ask(client, "c") == b"c"


async def test_a_shared_query_outlasts_one_of_its_callers(host, client, autojump_clock):
    use_up_the_rate(client)
    async with trio.open_nursery() as impatient:
        await begin(impatient, ask, client, "b")
        results = await begin(host.nursery, ask, client, "c")
        impatient.cancel_scope.cancel()
    await trio.sleep(2)
    assert results == [b"c"]
