"""Whom Serf's events, queries and responses reach, and how often."""

import pytest

from tests.services.serf.messages import message
from tests.services.serf.queries import NAMES, World, query
from trio_gossip.services._keys.service import KeyCommand
from trio_gossip.services._keys.wire import KeyOperation
from trio_gossip.services._serf.clock import TICKS
from trio_gossip.services._serf.events import Announce
from trio_gossip.services._serf.keys import ANSWER_SECONDS, SerfKeys
from trio_gossip.services._serf.queries import RELAY_FACTOR, RELAY_TARGETS, Reply
from trio_gossip.services._serf.wire import QUERY_BYTES_MAX, RELAY, RESPONSE, read_untrusted
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring.store import KeyringStore


@pytest.fixture
def world():
    return World()


@pytest.fixture
def serf(world):
    return world.services[NAMES[0]]


@pytest.fixture
def host(world):
    return world.hosts[NAMES[0]]


def sent_kinds(host):
    return sorted((data[0], name) for name, data in host.sent)


def test_an_event_that_is_sent_again_a_lap_of_the_buffer_later_is_delivered(serf, host):
    for time in (1, 1 + TICKS):
        serf.news_untrusted(message(3, LTime=time, Name="deploy", Payload=b""), NAMES[1])
    assert len(host.events) == 2


def test_events_without_a_key_do_not_replace_each_other(world, serf):
    serf.call(Announce("deploy", b"1"), 1)
    serf.call(Announce("deploy", b"2"), 2)
    world.settle()
    assert [event.payload for event in world.hosts[NAMES[1]].events] == [b"1", b"2"]


def test_an_event_that_fits_no_local_packet_is_delivered_but_not_gossiped(serf, host):
    serf.news_untrusted(message(3, LTime=1, Name="big", Payload=bytes(host.room)), NAMES[1])
    assert len(host.events) == 1
    assert not host.broadcasts


def test_a_member_that_only_acknowledges_a_key_query_has_not_answered(world, serf, host):
    keys = SerfKeys(serf, KeyringStore(Keyring([Key(b"k" * 32)]), lambda: ""))
    keys.attach(host)
    keys.call(KeyCommand(KeyOperation.LIST, b""), 1)
    world.settle()  # the other members have no service for keys
    world.now += ANSWER_SECONDS
    serf.handle_timeout()
    report, _ = world.results[1]
    assert report.answers[NAMES[1]].error == "did not answer"


# -- targets ------------------------------------------------------------------------------


def test_a_query_reaches_no_bystander_after_one_of_its_targets_has_gone(world):
    world.ask(*NAMES[:3], "gone")  # as many names as there are members
    world.settle()
    assert sorted(name for name, _ in world.asked) == NAMES[:3]


def test_a_query_for_all_members_needs_one_message_however_many_they_are(world, host):
    world.services |= dict.fromkeys(f"{'x' * 100}{number}" for number in range(20))
    world.ask(*world.services)
    assert len(host.broadcasts) == 1


@pytest.mark.parametrize("room", [400, 4 * QUERY_BYTES_MAX])
def test_each_part_of_a_query_fits_both_a_packet_and_the_limit_of_agents(world, host, room):
    host.room = room
    world.ask(*[f"{'x' * 100}{number}" for number in range(16)])
    assert max(map(len, host.broadcasts.values())) <= min(room, QUERY_BYTES_MAX)


# -- relays -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("targets", "relays"), [(RELAY_TARGETS, RELAY_FACTOR), (RELAY_TARGETS + 1, 0)]
)
def test_only_a_query_for_few_members_asks_for_copies_of_responses(world, host, targets, relays):
    world.ask(*map(str, range(targets)))
    (data,) = host.broadcasts.values()
    assert read_untrusted(data).relays == relays


def test_copies_go_through_members_other_than_the_two_ends(serf, host):
    serf.news_untrusted(query(RelayFactor=2), NAMES[1])
    assert sent_kinds(host) == [(RESPONSE, NAMES[1]), (RELAY, NAMES[2]), (RELAY, NAMES[3])]


def test_a_cluster_with_too_few_relays_still_responds(serf, host):
    serf.news_untrusted(query(RelayFactor=3), NAMES[1])
    assert sent_kinds(host) == [(RESPONSE, NAMES[1])]


def test_a_response_that_leaves_no_room_for_the_relay_header_is_sent_only_directly(
    world, serf, host
):
    host.room = 2 * QUERY_BYTES_MAX
    serf.news_untrusted(query(Flags=0, RelayFactor=2), NAMES[1])
    ((_, asked),) = world.asked
    serf.call(Reply(asked, bytes(QUERY_BYTES_MAX - 60)), 1)
    assert sent_kinds(host) == [(RESPONSE, NAMES[1])]


def test_relays_are_not_asked_to_reach_a_stranger(serf, host):
    serf.news_untrusted(query(Addr=bytes((127, 0, 0, 9)), RelayFactor=2), NAMES[1])
    assert not host.sent
