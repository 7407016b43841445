"""Which topics a member of a large cluster offers and wants at their homes."""

import pytest
from trio.testing import wait_all_tasks_blocked

from trio_gossip import MemberUpdated
from trio_gossip.services._hints.wire import OFFER, WANT

ROUND = 20.0


@pytest.fixture
async def messages(host):
    """Return a subscription of a member whose round has just been sent."""
    host.hints.round_seconds = ROUND
    host.report(MemberUpdated)
    subscription = host.subscribe("old")
    await wait_all_tasks_blocked()
    return subscription


async def test_only_a_topic_that_has_to_wait_for_a_round_is_offered(host, messages):
    messages.add("new")
    messages.discard("old")
    await wait_all_tasks_blocked()
    assert host.hinted == [{"new": OFFER}]


async def test_the_waiting_topics_are_offered_again_when_their_homes_may_have_changed(
    host, messages
):
    messages.add("new")
    await wait_all_tasks_blocked()
    host.report(MemberUpdated)
    await wait_all_tasks_blocked()
    assert host.hinted == [{"new": OFFER}] * 2


async def test_a_cluster_that_has_become_small_sends_no_more_hints(host, messages):
    messages.add("new")
    await wait_all_tasks_blocked()
    host.hints.round_seconds = 0.0
    host.report(MemberUpdated)
    await wait_all_tasks_blocked()
    assert host.hinted == [{"new": OFFER}]


async def test_a_published_topic_is_wanted_only_if_there_are_readers(host, messages):
    host.hub.publish("unread", b"")
    host.hub.publisher.accept("a", 1)
    host.hub.publish("read", b"")
    await wait_all_tasks_blocked()
    assert host.hinted == [{"read": WANT}]
