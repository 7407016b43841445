"""Which calls on Serf's protocol share a query, and which send none."""

from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.drivers import driver_of
from tests.runtime.rpc.scripts import begin
from trio_gossip import QuestionRefusedError
from trio_gossip._runtime.rpc.serf import EVENTS_BURST
from trio_gossip.services._serf.queries import Queries


@pytest.fixture
def queried(monkeypatch):
    """Return the members of each query that is sent."""
    found = []
    send = Queries.ask

    def record(queries, command, *args):
        found.append(sorted(command.members))
        send(queries, command, *args)

    monkeypatch.setattr(Queries, "ask", record)
    return found


@pytest.fixture
async def a(world):
    """Return a member whose peers respond to a query with their names, after a second."""

    async def respond(name, _question):
        await trio.sleep(1)
        return name.encode()

    a, *peers = await world.cluster_of("abc", wire="serf")
    for peer in peers:
        peer.answers("work")(partial(respond, peer.local.name))
    return a


def use_up_the_rate(a):
    """Make the next query wait, so that further calls can join it."""
    for _ in range(int(EVENTS_BURST)):
        a.broadcast(b"event")


def ask(a, name, claim=None):
    return driver_of(a).features.rpc_client.ask(a.member(name), "work", b"", claim)


async def test_a_waiting_call_is_sent_only_to_the_member_that_it_has_chosen(
    a, queried, autojump_clock
):
    assert await ask(a, "b", lambda: True) == b"b"
    with pytest.raises(QuestionRefusedError):
        await ask(a, "c", lambda: False)
    assert queried == [["b"]]


async def test_equal_calls_share_a_query_unless_they_go_to_the_same_member(
    a, queried, nursery, autojump_clock
):
    use_up_the_rate(a)
    results = [await begin(nursery, ask, a, name) for name in "bcc"]
    await trio.sleep(2)
    assert results == [[b"b"], [b"c"], [b"c"]]
    assert queried == [["b", "c"], ["c"]]


async def test_a_query_that_all_its_callers_have_given_up_is_not_sent(a, queried, autojump_clock):
    with trio.CancelScope() as scope:
        scope.cancel()
        await ask(a, "b")
    await wait_all_tasks_blocked()
    assert not queried


async def test_a_call_does_not_join_a_query_that_has_just_been_given_up(a, autojump_clock):
    use_up_the_rate(a)
    with trio.CancelScope() as scope:
        trio.lowlevel.current_trio_token().run_sync_soon(scope.cancel)
        await ask(a, "b")
    assert await ask(a, "c") == b"c"


async def test_a_shared_query_outlasts_one_of_its_callers(a, nursery, autojump_clock):
    use_up_the_rate(a)
    async with trio.open_nursery() as impatient:
        await begin(impatient, ask, a, "b")
        results = await begin(nursery, ask, a, "c")
        impatient.cancel_scope.cancel()
    await trio.sleep(2)
    assert results == [b"c"]
