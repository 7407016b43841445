"""Which topics a member of a large cluster offers and wants at their homes."""

import pytest
from trio.testing import wait_all_tasks_blocked

from tests.runtime.topics.scripted import connect
from trio_gossip.codec._services import HINTS_SERVICE
from trio_gossip.codec.messages import ServiceNews
from trio_gossip.services._hints import service
from trio_gossip.services._hints.wire import OFFER, WANT, KeyKind, digest, parse_untrusted

NEW_IS_OFFERED = [(OFFER, digest(KeyKind.TOPIC, "new"))]


@pytest.fixture
def hinted(a):
    """Return the hints of each datagram that reaches ``a``, which is a home of all topics."""
    found = []

    def receive(message):
        if isinstance(message, ServiceNews) and message.service == HINTS_SERVICE:
            found.append(parse_untrusted(message.payload).hints)

    a.receive = receive
    return found


@pytest.fixture
async def messages(me, hinted, monkeypatch):
    """Return a subscription of a member whose round has just been sent."""
    monkeypatch.setattr(service, "SMALL_CLUSTER_MAX", 2)
    me.add("b", capabilities=0)
    subscription = me.cluster.subscribe("old")
    await wait_all_tasks_blocked()
    return subscription


async def test_only_a_topic_that_has_to_wait_for_a_round_is_offered(hinted, messages):
    messages.add("new")
    messages.discard("old")
    await wait_all_tasks_blocked()
    assert hinted == [NEW_IS_OFFERED]


async def test_the_waiting_topics_are_offered_again_when_their_homes_may_have_changed(
    me, hinted, messages
):
    messages.add("new")
    await wait_all_tasks_blocked()
    me.add("c", capabilities=0)
    await wait_all_tasks_blocked()
    assert hinted == [NEW_IS_OFFERED] * 2


async def test_a_cluster_that_has_become_small_sends_no_more_hints(me, hinted, messages):
    messages.add("new")
    await wait_all_tasks_blocked()
    me.peers["b"].leave()
    await wait_all_tasks_blocked()
    assert hinted == [NEW_IS_OFFERED]


async def test_a_published_topic_is_wanted_only_if_there_are_readers(a, hub, hinted, messages):
    hub.publish("unread", b"")
    await connect(a)
    hub.publish("read", b"")
    await wait_all_tasks_blocked()
    assert hinted == [[(WANT, digest(KeyKind.TOPIC, "read"))]]
