"""Queries and user events between Serf services, tested on the encoded bytes."""

import msgpack
import pytest

from tests.services.serf.messages import merge, message, state, unpack
from tests.services.serf.queries import EVENT_OF_AN_AGENT, NAMES, OF_AN_AGENT, World, by_tag, query
from trio_gossip import LocalProtocolError, MessageReceived
from trio_gossip._model.addresses import Address
from trio_gossip.codec._base import DecodeError
from trio_gossip.services._serf import filters
from trio_gossip.services._serf.events import Announce
from trio_gossip.services._serf.pattern_syntax import PatternError
from trio_gossip.services._serf.queries import QUERIES_MAX, RELAY_FACTOR_MAX, Ask, Reply


@pytest.fixture
def world():
    return World()


@pytest.fixture
def serf(world):
    return world.services[NAMES[0]]


@pytest.fixture
def host(world):
    return world.hosts[NAMES[0]]


# -- events -----------------------------------------------------------------------------


def test_a_repeated_event_is_delivered_and_gossiped_once(serf, host):
    for _ in range(3):
        serf.news_untrusted(EVENT_OF_AN_AGENT, NAMES[1])
    assert host.events == [MessageReceived("", b"bar", name="foo")]
    assert list(host.broadcasts.values()) == [EVENT_OF_AN_AGENT]


def test_an_echo_of_a_local_event_is_not_delivered(world, serf, host):
    serf.call(Announce("deploy", b"now"), 1)
    (gossiped,) = host.broadcasts.values()
    assert unpack(gossiped) == (3, {"CC": False, "LTime": 1, "Name": "deploy", "Payload": "now"})
    serf.news_untrusted(gossiped, NAMES[1])
    assert not host.events
    assert world.results == {1: (None, None)}


def test_a_keyed_event_is_coalescable_and_replaces_the_queued_event(serf, host):
    for number in range(2):
        serf.call(Announce("load", b"%d" % number, b"load"), number)
    (gossiped,) = host.broadcasts.values()
    assert unpack(gossiped) == (3, {"CC": True, "LTime": 2, "Name": "load", "Payload": "1"})


def test_an_event_over_the_serf_size_limit_is_rejected(serf, host):
    serf.call(Announce("a", bytes(481)), 1)
    with pytest.raises(LocalProtocolError, match="512"):
        serf.call(Announce("a", bytes(482)), 2)


def test_a_joining_member_skips_old_events_but_recovers_later_missed_events(serf, host):
    old = {"LTime": 3, "Events": [{"Name": "old", "Payload": b""}]}
    merge(serf, host, state(EventLTime=5, Events=[None, old]))
    assert not host.events
    late = {"LTime": 6, "Events": [{"Name": "late", "Payload": b""}]}
    merge(serf, host, state(EventLTime=7, Events=[old, late]))
    assert [event.name for event in host.events] == ["late"]
    assert unpack(serf.state())[1]["Events"] == [
        {"LTime": 6, "Events": [{"Name": "late", "Payload": ""}]}
    ]


# -- queries ----------------------------------------------------------------------------


def test_every_target_of_a_query_acks_and_responds(world, serf):
    responses = world.ask(*NAMES)
    world.settle()
    assert sorted(responses) == [(name, None) for name in NAMES], "every target must ack"
    assert [name for name, _ in world.asked] == NAMES
    for name, asked in world.asked:
        world.services[name].call(Reply(asked, name.encode()), f"reply of {name}")
    world.settle()
    assert sorted(responses[4:]) == [(name, name.encode()) for name in NAMES]
    assert world.results[1] == (None, None)


def test_a_query_is_delivered_only_to_its_target(world):
    world.ask(NAMES[2])
    world.settle()
    assert [name for name, _ in world.asked] == [NAMES[2]]


def test_a_query_ends_at_its_timeout(world, serf, host):
    world.ask(NAMES[2])
    assert host.deadline == world.now + 3
    world.now += 3
    serf.handle_timeout()
    assert world.results[1] == (None, None)
    assert host.deadline == float("inf")


def test_late_or_duplicate_responses_are_counted_and_dropped(world, serf, host):
    responses = world.ask(NAMES[2])
    world.settle()
    asked = world.asked[0][1]
    for number in range(2):
        world.services[NAMES[2]].call(Reply(asked, b"%d" % number), 10 + number)
    world.settle()
    assert responses == [(NAMES[2], None), (NAMES[2], b"0")]
    assert host.counters["serf_answer_unexpected"] > 1


def test_a_query_with_too_many_targets_for_one_packet_is_split(world, serf, host):
    names = [f"{'x' * 100}{number}" for number in range(20)]
    for name in names:
        world.services[name] = None
    world.ask(*names)
    assert len(host.broadcasts) > 1
    assert all(len(data) <= host.room for data in host.broadcasts.values())
    asked = [
        msgpack.unpackb(data[1:], raw=True)[b"Filters"][0] for data in host.broadcasts.values()
    ]
    found = [name for each in asked for name in msgpack.unpackb(each[1:])]
    assert found == names


@pytest.mark.long
def test_query_size_and_the_number_of_pending_queries_are_limited(world, serf):
    with pytest.raises(LocalProtocolError, match="1024 bytes"):
        world.ask(NAMES[1], payload=bytes(1000))
    for number in range(QUERIES_MAX):
        serf.call(Ask("a", b"", (NAMES[1],), 1.0, print), number)
    with pytest.raises(LocalProtocolError, match="queries are already pending"):
        world.ask(NAMES[1])
    for number in range(QUERIES_MAX):
        serf.abandon(number)
    world.ask(NAMES[1])


def test_a_query_ack_goes_to_the_reply_address_of_the_agent(world, serf, host):
    world.services["serf1"] = None
    host.name_at = lambda address: "serf1" if address == Address("127.0.0.1", 21101) else None
    serf.news_untrusted(OF_AN_AGENT, "serf1")
    ((name, data),) = host.sent
    assert name == "serf1"
    ack = {"LTime": 1, "ID": 1959360259, "From": NAMES[0], "Flags": 1, "Payload": ""}
    assert unpack(data) == (5, ack)
    assert world.asked[0][1].payload == b"payload"


def test_responses_are_sent_only_to_members(serf, host):
    """Otherwise any peer could make the whole cluster send packets to an arbitrary address."""
    serf.news_untrusted(query(Addr=bytes((10, 9, 9, 9))), NAMES[1])
    target = {"IP": bytes((10, 9, 9, 9)), "Port": 53, "Zone": ""}
    serf.news_untrusted(message(9, DestAddr=target, DestName="x") + b"\x05\x80", NAMES[1])
    assert not host.sent
    assert host.counters["serf_answer_to_stranger"] == 2


def test_the_relay_factor_of_a_response_is_capped(world, serf, host):
    for number in range(9):
        world.services[f"other{number}"] = None
    serf.news_untrusted(query(RelayFactor=255), NAMES[1])
    names = [name for name, _ in host.sent]
    assert len(names) == len(set(names)) == 1 + RELAY_FACTOR_MAX
    assert host.sent[0][0] == NAMES[1]


def test_a_relayed_response_arrives_when_the_direct_copy_is_lost(world, serf):
    world.ask(NAMES[2])
    world.settle()
    (_, asked), relays = world.asked[0], 2
    world.services[NAMES[2]].call(
        Reply(type(asked)(**{**_fields(asked), "relays": relays}), b"!"), 5
    )
    sent = world.hosts[NAMES[2]].sent
    assert [data[0] for _, data in sent] == [5, 9, 9]
    del sent[0]
    world.settle()
    assert world.results[1] == (None, None)


def _fields(asked):
    return {
        name: getattr(asked, name) for name in type(asked).__slots__ if not name.startswith("_")
    }


def test_only_responses_are_relayed(serf, host):
    target = {"IP": bytes((127, 0, 0, 2)), "Port": 1, "Zone": ""}
    leave = message(0, LTime=9, Node=NAMES[2], Prune=False)
    serf.news_untrusted(message(9, DestAddr=target, DestName="") + leave, NAMES[1])
    assert not host.sent
    assert host.counters["serf_type"] == 1


def test_a_query_with_the_no_broadcast_flag_is_not_gossiped(serf, host):
    serf.news_untrusted(query(Flags=2), NAMES[1])
    assert not host.broadcasts
    assert not host.sent


def test_a_conflict_query_gets_a_response_only_about_another_known_member(world, serf, host):
    world.settle()
    serf.news_untrusted(query(Flags=0, Name="_serf_conflict", Payload=NAMES[2].encode()), NAMES[1])
    ((_, data),) = host.sent
    payload = msgpack.unpackb(data[1:], raw=True)[b"Payload"]
    assert payload[0] == 6
    found = msgpack.unpackb(payload[1:], raw=True)
    assert (found[b"Name"], found[b"Addr"], found[b"Port"]) == (b"127.0.0.3", b"\x7f\0\0\3", 1)
    for number, name in enumerate((NAMES[0], "nobody")):
        ask = query(Flags=0, ID=number, Name="_serf_conflict", Payload=name.encode())
        serf.news_untrusted(ask, NAMES[1])
    assert len(host.sent) == 1
    assert not world.asked


# -- filters ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pattern", "value", "is_for"),
    [
        ("web", "web", True),
        ("web", "a web b", True),
        ("^web$", "a web b", False),
        ("^web|db$", "db", True),
        ("", "", True),
        (".+", "", False),
        (r"^10\.0\.\d+$", "10.0.12", True),
        (r"^10\.0\.\d+$", "10x0.12", False),
        ("^(web|db)-[0-9a-f]*$", "db-1f", True),
        ("(?i)WEB", "web", True),
        ("|".join(["x"] * 50), "x", True),
    ],
)
def test_a_tag_filter_matches_as_in_serf(pattern, value, is_for):
    assert filters.selects([by_tag("role", pattern)], "a", {"role": value}) is is_for


@pytest.mark.parametrize("data", [b"", b"\2\x80", b"\0\xc1"])
def test_a_malformed_filter_raises_decode_error(data):
    with pytest.raises(DecodeError, match="filter"):
        filters.selects([data], "a", {"role": "web"})


@pytest.mark.long
def test_the_patterns_of_a_query_share_one_budget():
    costly = by_tag("role", "a{0,1000}")
    assert filters.selects([costly], "a", {})
    with pytest.raises(PatternError, match="steps"):
        filters.selects([costly] * 16, "a", {})


def test_a_query_with_a_rejected_pattern_is_logged_and_still_gossiped(world, serf, host):
    serf.news_untrusted(query(Filters=[by_tag("role", "(?=a)")]), NAMES[1])
    assert "the tag pattern '(?=a)' is refused" in host.remarks["tag pattern"]
    assert host.counters == {"serf_filter": 1}
    assert host.broadcasts
    assert not world.asked
