"""The Serf service: its Lamport clocks, and its join and leave intents."""

import msgpack
import pytest

from tests.services.hosts import Hosts
from trio_gossip.services._serf.clock import SEEN_BYTES_MAX, TICKS, Clock, SeenBuffer
from trio_gossip.services._serf.service import LEAVE_SECONDS, Serf

JOIN_OF_S2 = bytes.fromhex("0182a54c54696d6503a44e6f6465a57365726632")  # serf2, at Lamport time 3
# py1, at Lamport time 8
LEAVE_OF_PY = bytes.fromhex("0083a54c54696d6508a44e6f6465a3707931a55072756e65c2")


def message(kind, **values):
    return bytes((kind,)) + msgpack.packb(values, use_bin_type=False)


def unpack(data):
    return data[0], msgpack.unpackb(data[1:])


def state(**values):
    at_rest = {
        "EventLTime": 1,
        "Events": [None] * 512,
        "LTime": 1,
        "LeftMembers": [],
        "QueryLTime": 1,
    }
    return message(2, **{**at_rest, "StatusLTimes": {}, **values})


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


def merge(serf, host, data):
    serf.merge_untrusted(data)
    while host.deadline <= host.now:
        host.deadline = float("inf")
        serf.handle_timeout()


def test_a_newcomer_tells_of_itself_with_a_time_that_is_new_to_all(serf, host):
    merge(serf, host, state(LTime=42))
    assert unpack(host.told["intent", "py1"]) == (1, {"LTime": 42, "Node": "py1"})


def test_who_leaves_says_so_before_the_goodbye_with_a_time_above_all_others(serf, host):
    merge(serf, host, state(LTime=42))
    serf.news_untrusted(message(1, LTime=50, Node="serf1"), "serf1")
    assert serf.farewell() == LEAVE_SECONDS
    assert unpack(host.told["intent", "py1"]) == (0, {"LTime": 51, "Node": "py1", "Prune": False})


def test_who_is_alone_leaves_at_once():
    alone = Hosts()
    alone.attach("py1", Serf())
    assert alone.services["py1"].farewell() == 0.0


def test_a_state_that_comes_between_does_not_take_the_leave_back(serf, host):
    merge(serf, host, state())
    serf.farewell()
    merge(serf, host, state(LTime=60))
    assert host.told["intent", "py1"][0] == 0


def test_who_stays_after_all_takes_the_leave_back(world, serf, host):
    merge(serf, host, state())
    serf.farewell()
    world.now = host.deadline
    serf.handle_timeout()
    assert unpack(host.told["intent", "py1"]) == (1, {"LTime": 3, "Node": "py1"})
    assert host.deadline == float("inf")


def test_an_intent_is_passed_on_once(serf, host):
    serf.news_untrusted(JOIN_OF_S2, "serf1")
    assert host.told.pop(("intent", "serf2")) == JOIN_OF_S2
    serf.news_untrusted(JOIN_OF_S2, "serf1")
    assert not host.told


def test_who_is_said_to_leave_and_stays_denies_it(serf, host):
    serf.news_untrusted(LEAVE_OF_PY, "serf1")
    assert unpack(host.told["intent", "py1"]) == (1, {"LTime": 9, "Node": "py1"})


def test_who_says_more_of_us_than_we_did_hears_that_we_are_here(serf, host):
    """In a cluster of two, the member that declares the other gone does not even announce it."""
    merge(serf, host, state(StatusLTimes={"py1": 30}, LTime=31))
    assert unpack(host.told["intent", "py1"])[1]["LTime"] > 30
    host.told.clear()
    merge(serf, host, state(StatusLTimes={"py1": 31}, LTime=32))
    assert not host.told


def test_nobody_is_told_to_forget_a_member(serf, host):
    serf.news_untrusted(message(0, LTime=5, Node="serf2", Prune=True), "serf1")
    assert not host.told


@pytest.mark.parametrize("data", [message(1, LTime=2**33, Node="serf2"), state(LTime=2**33)])
def test_a_time_that_no_cluster_can_have_reached_is_not_taken(serf, host, data):
    """Otherwise we would drop peers' later messages as too old, and they ours as too new."""
    if data[0] == 2:
        merge(serf, host, data)
    else:
        serf.news_untrusted(data, "serf1")
    assert host.counters["serf_time"] == 1
    serf.farewell()
    assert unpack(host.told["intent", "py1"])[1]["LTime"] < 5


def test_the_state_is_what_an_agent_takes(world, serf, host):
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
    assert ("intent", "m999") not in host.told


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
def test_what_makes_no_sense_is_counted_by_its_reason(serf, host, data, reason):
    serf.news_untrusted(data, "serf1")
    assert host.counters == {f"serf_{reason}": 1}
    assert not host.told


@pytest.mark.parametrize("cut", range(1, 60, 7))
def test_of_a_state_that_was_cut_off_the_beginning_counts(serf, host, cut):
    whole = state(LTime=42, StatusLTimes={"serf1": 30})
    merge(serf, host, whole[:-cut])
    assert sum(host.counters.values()) == 1
    assert unpack(host.told["intent", "py1"])[1]["LTime"] in (1, 42)


def test_what_is_remembered_of_a_clock_has_a_bound():
    clock = Clock()
    heard = SeenBuffer(clock)
    for time in range(1, 400):
        clock.witness(time)
        assert heard.is_new(time, time, 4000)
    assert sum(4064 for _, items in heard.latest() for _ in items) <= SEEN_BYTES_MAX
    assert not heard.is_new(1, 1, 4000), "what was forgotten is too old, and not new"
    assert not heard.is_new(399, 399, 4000)


def test_agents_are_told_of_no_event_that_they_would_call_old():
    clock = Clock()
    heard = SeenBuffer(clock)
    for time in (1, 300, 301):
        clock.witness(time)
        heard.is_new(time, "a", 1)
    assert [time for time, _ in heard.latest()] == [300, 301]


def test_what_is_older_than_the_last_ticks_is_not_new():
    clock = Clock()
    heard = SeenBuffer(clock)
    clock.witness(TICKS + 9)
    assert not heard.is_new(9, "a", 1)
    assert heard.is_new(10, "a", 1)
