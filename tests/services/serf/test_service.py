"""The Serf service: its Lamport clocks, and its join and leave intents."""

import pytest

from tests.services.hosts import Hosts
from tests.services.serf.messages import JOIN_OF_S2, LEAVE_OF_PY, merge, message, state, unpack
from trio_gossip.services._serf.clock import SEEN_BYTES_MAX, TICKS, Clock, SeenBuffer
from trio_gossip.services._serf.service import LEAVE_SECONDS, Serf


@pytest.fixture
def world():
    hosts = Hosts()
    for name in ("py1", "serf1", "serf2"):
        hosts.attach(name, Serf())
    return hosts


@pytest.fixture
def serf(world):
    return world.services["py1"]


@pytest.fixture
def host(world):
    return world.hosts["py1"]


def test_a_new_member_gossips_a_join_intent_at_the_merged_lamport_time(serf, host):
    merge(serf, host, state(LTime=42))
    assert unpack(host.broadcasts["intent", "py1"]) == (1, {"LTime": 42, "Node": "py1"})


def test_a_leave_intent_has_a_lamport_time_above_all_seen_times(serf, host):
    merge(serf, host, state(LTime=42))
    serf.news_untrusted(message(1, LTime=50, Node="serf1"), "serf1")
    assert serf.farewell() == LEAVE_SECONDS
    assert unpack(host.broadcasts["intent", "py1"]) == (
        0,
        {"LTime": 51, "Node": "py1", "Prune": False},
    )


def test_a_lone_member_leaves_without_delay():
    alone = Hosts()
    alone.attach("py1", Serf())
    assert alone.services["py1"].farewell() == 0.0


def test_a_state_merge_during_a_leave_keeps_the_leave_intent(serf, host):
    merge(serf, host, state())
    serf.farewell()
    merge(serf, host, state(LTime=60))
    assert host.broadcasts["intent", "py1"][0] == 0


def test_a_member_that_does_not_leave_retracts_its_leave_intent(world, serf, host):
    merge(serf, host, state())
    serf.farewell()
    world.now = host.deadline
    serf.handle_timeout()
    assert unpack(host.broadcasts["intent", "py1"]) == (1, {"LTime": 3, "Node": "py1"})
    assert host.deadline == float("inf")


def test_a_repeated_intent_is_gossiped_once(serf, host):
    serf.news_untrusted(JOIN_OF_S2, "serf1")
    assert host.broadcasts.pop(("intent", "serf2")) == JOIN_OF_S2
    serf.news_untrusted(JOIN_OF_S2, "serf1")
    assert not host.broadcasts


def test_a_member_refutes_a_false_leave_intent(serf, host):
    serf.news_untrusted(LEAVE_OF_PY, "serf1")
    assert unpack(host.broadcasts["intent", "py1"]) == (1, {"LTime": 9, "Node": "py1"})


def test_a_newer_status_time_for_the_local_member_is_refuted(serf, host):
    """In a cluster of two, the member that declares the other gone does not even announce it."""
    merge(serf, host, state(StatusLTimes={"py1": 30}, LTime=31))
    assert unpack(host.broadcasts["intent", "py1"])[1]["LTime"] > 30
    host.broadcasts.clear()
    merge(serf, host, state(StatusLTimes={"py1": 31}, LTime=32))
    assert not host.broadcasts


def test_a_prune_intent_is_not_gossiped(serf, host):
    serf.news_untrusted(message(0, LTime=5, Node="serf2", Prune=True), "serf1")
    assert not host.broadcasts


@pytest.mark.parametrize("data", [message(1, LTime=2**33, Node="serf2"), state(LTime=2**33)])
def test_an_implausible_lamport_time_is_counted_and_ignored(serf, host, data):
    """Otherwise we would drop peers' later messages as too old, and they ours as too new."""
    if data[0] == 2:
        merge(serf, host, data)
    else:
        serf.news_untrusted(data, "serf1")
    assert host.counters["serf_time"] == 1
    serf.farewell()
    assert unpack(host.broadcasts["intent", "py1"])[1]["LTime"] < 5


def test_the_push_pull_state_has_the_format_of_serf(world, serf, host):
    serf.news_untrusted(JOIN_OF_S2, "serf1")
    kind, found = unpack(serf.state())
    assert kind == 2
    assert found == {
        "LTime": 4,
        "EventLTime": 1,
        "QueryLTime": 1,
        "Events": [],
        "LeftMembers": [],
        "StatusLTimes": {"serf2": 3},
    }


def test_a_large_state_is_merged_in_several_turns(world, serf, host):
    names = {f"m{number}": None for number in range(1000)}
    world.known.update(names)
    serf.merge_untrusted(state(StatusLTimes=dict.fromkeys(names, 7)))
    turns = 0
    while host.deadline <= host.now:
        host.deadline = float("inf")
        serf.handle_timeout()
        turns += 1
    assert turns > 3
    serf.news_untrusted(message(1, LTime=7, Node="m999"), "serf1")
    assert ("intent", "m999") not in host.broadcasts


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "size"),
        (b"\1" + bytes(10_000), "size"),
        (b"\x63\x80", "type"),
        (b"\1\xc1", "msgpack"),
        (b"\1" + b"\x91" * 5000, "msgpack"),
        (b"\1\x80", "field"),
        (message(1, LTime=-1, Node="a"), "field"),
        (message(1, LTime=2**64 - 1, Node="a"), "field"),
        (message(1, LTime=1, Node=b"\xff"), "field"),
        (message(1, LTime=1, Node="a\nb"), "field"),
    ],
)
def test_a_malformed_message_is_counted_by_reason(serf, host, data, reason):
    serf.news_untrusted(data, "serf1")
    assert host.counters == {f"serf_{reason}": 1}
    assert not host.broadcasts


@pytest.mark.parametrize("cut", range(1, 60, 7))
def test_a_truncated_state_is_counted_and_a_join_intent_is_still_sent(serf, host, cut):
    whole = state(LTime=42, StatusLTimes={"serf1": 30})
    merge(serf, host, whole[:-cut])
    assert sum(host.counters.values()) == 1
    assert unpack(host.broadcasts["intent", "py1"])[1]["LTime"] in (1, 42)


def test_the_seen_buffer_is_bounded_and_treats_evicted_messages_as_old():
    clock = Clock()
    seen = SeenBuffer(clock)
    for time in range(1, 400):
        clock.witness(time)
        assert seen.remember(time, time, 4000)
    assert sum(4064 for _, items in seen.latest() for _ in items) <= SEEN_BYTES_MAX
    assert not seen.remember(1, 1, 4000), "an evicted message must count as too old"
    assert not seen.remember(399, 399, 4000)


def test_the_seen_buffer_omits_events_that_agents_would_consider_too_old():
    clock = Clock()
    seen = SeenBuffer(clock)
    for time in (1, 300, 301):
        clock.witness(time)
        seen.remember(time, "a", 1)
    assert [time for time, _ in seen.latest()] == [300, 301]


def test_a_message_older_than_the_seen_buffer_window_is_not_new():
    clock = Clock()
    seen = SeenBuffer(clock)
    clock.witness(TICKS + 9)
    assert not seen.remember(9, "a", 1)
    assert seen.remember(10, "a", 1)
