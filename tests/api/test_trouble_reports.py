"""What the live page is told of a member's readiness, traffic and data."""

from types import SimpleNamespace

import pytest

from tests.drivers import driver_of
from trio_gossip._api.expiring import MAPS_MAX, MapUsage
from trio_gossip._api.status import describe_traffic, read_status, unready_cause
from trio_gossip.services._rpc.tally import BACKGROUND_PREFIX
from trio_gossip.services._topics.outages import FailingTopic
from trio_gossip.web._reports import TOPICS_LISTED, data_record, status_record

PLAIN = SimpleNamespace()
TLS = SimpleNamespace(certificate_ends=0.0, inner=PLAIN)


def traffic_of(*, keys=0, layers=PLAIN, is_protected):
    statistics = SimpleNamespace(keys=keys, transport=layers)
    return describe_traffic(statistics, is_protected=is_protected)


def status_of(*, troubles=None, hold=None):
    status = SimpleNamespace(unready_cause=hold, traffic="encrypted", troubles=troubles or {})
    return status_record(status)


def data_of(*, maps=(), subscribers=None, failing=()):
    status = SimpleNamespace(
        subscribers=subscribers or {},
        maps=maps,
        maps_fullness=0.25,
        shared_fullness=0.5,
        failing_topics=[FailingTopic(topic, "invalid", "b") for topic in failing],
        statistics=SimpleNamespace(engine=SimpleNamespace(counters={"topic_gap": 7})),
    )
    return data_record(status)


@pytest.mark.parametrize(
    ("encryption", "if_protected", "otherwise"),
    [
        ({}, "private transport", "not encrypted"),
        ({"layers": SimpleNamespace(inner=PLAIN)}, "private transport", "not encrypted"),
        ({"keys": 1}, "encrypted", "partly encrypted"),
        ({"layers": TLS}, "encrypted", "partly encrypted"),
        ({"layers": SimpleNamespace(inner=TLS)}, "encrypted", "partly encrypted"),
    ],
    ids=["plain", "wrapped", "keys", "TLS", "wrapped TLS"],
)
def test_traffic_is_called_encrypted_only_if_all_of_it_is(encryption, if_protected, otherwise):
    assert traffic_of(is_protected=True, **encryption) == if_protected
    assert traffic_of(is_protected=False, **encryption) == otherwise


def test_the_status_has_the_cause_of_a_hold_and_only_the_present_troubles():
    status = status_of(hold="it is loading", troubles={"cut off": "", "slow": "give it more CPU"})
    assert (status["is_ready"], status["cause"]) == (False, "it is loading")
    assert status["troubles"] == [{"kind": "slow", "text": "give it more CPU"}]
    assert status_of()["is_ready"] is True


async def test_a_member_that_has_left_is_unready_for_that_reason(world):
    a = await world.start("a")
    assert unready_cause(a) is None
    await a.leave()
    assert unready_cause(a) == "this member has left"


def test_failing_topics_come_first_and_those_of_replicas_appear_only_if_they_fail():
    healthy_replica = f"{BACKGROUND_PREFIX} healthy"
    failing_replica = f"{BACKGROUND_PREFIX} failing"
    subscribers = {"b": 1, "a": 1, "popular": 2, healthy_replica: 9, failing_replica: 1}
    data = data_of(subscribers=subscribers, failing=[failing_replica])
    failure = {"is_failing": True, "reason": "invalid", "sender": "b"}
    assert data["topics"] == [
        {"name": failing_replica, "subscribers": 1, **failure},
        {"name": "popular", "subscribers": 2},
        {"name": "a", "subscribers": 1},
        {"name": "b", "subscribers": 1},
    ]
    assert (data["more_topics"], data["failing_topics"], data["gaps"]) == (0, 1, 7)


def test_maps_are_ordered_by_their_larger_share_of_records_or_bytes():
    maps = [
        MapUsage("even", keys=1, records=3, size=300),
        MapUsage("many records", keys=2, records=6, size=0),
        MapUsage("many bytes", keys=1, records=1, size=700),
    ]
    data = data_of(maps=maps)
    assert data["maps"] == [
        {"name": "many bytes", "keys": 1, "bytes": 700},
        {"name": "many records", "keys": 2, "bytes": 0},
        {"name": "even", "keys": 1, "bytes": 300},
    ]
    assert (data["maps_used_ratio"], data["shared_used_ratio"]) == (0.25, 0.5)


@pytest.mark.parametrize("excess", [0, 1])
def test_maps_and_topics_beyond_the_limits_are_only_counted(excess):
    maps = [MapUsage(str(number)) for number in range(MAPS_MAX + excess)]
    subscribers = {str(number): 1 for number in range(TOPICS_LISTED + excess)}
    data = data_of(maps=maps, subscribers=subscribers)
    assert (len(data["maps"]), data["more_maps"]) == (MAPS_MAX, excess)
    assert (len(data["topics"]), data["more_topics"]) == (TOPICS_LISTED, excess)


async def test_a_member_reports_its_topics_before_and_after_its_first_subscription(
    world, monkeypatch
):
    a = await world.start("a")
    assert data_record(read_status(a))["topics"] == []
    with a.subscribe("news"):
        assert data_record(read_status(a))["topics"] == [{"name": "news", "subscribers": 1}]
        failing = [FailingTopic("news", "unreachable", "b")]
        monkeypatch.setattr(
            type(driver_of(a).features.topics.hub), "failing_topics", lambda _: failing
        )
        assert data_record(read_status(a))["failing_topics"] == 1
