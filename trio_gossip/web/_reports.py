"""What the live page is told of a member's condition and of its data."""

# pyright: reportPrivateUsage=false
# The page shows more of a member than its public interface has.

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Any, Final

from trio_gossip._api.expiring import MAPS_MAX
from trio_gossip._model.members import MemberState
from trio_gossip.services._rpc.tally import BACKGROUND_PREFIX

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._api.expiring import MapUsage
    from trio_gossip._model.as_json import Record
    from trio_gossip.services._topics.outages import FailingTopic
    from trio_gossip.transport import Transport

TOPICS_LISTED: Final = 50
"""Maximum number of topics in ``/data`` and on the live page. Failing topics come first, then
those with the most subscribers. The rest are only counted.
"""


def unready_cause(cluster: Cluster, *, may_be_isolated: bool = False) -> str | None:
    """Return why a member should get no work, or None if it is ready."""
    if cluster.local.state is MemberState.LEFT:
        return "this member has left"
    if cause := cluster._driver.readiness.cause:
        return cause
    # A member that holds the lease of its quorum is the one that has to serve, even alone.
    if cluster.is_isolated and not (may_be_isolated or cluster.config.quorum):
        return "this member is isolated"
    return None


def status_record(cluster: Cluster) -> Record:
    """Return a member's readiness, the protection of its traffic, and all of its troubles."""
    cause = unready_cause(cluster)
    troubles = cluster._troubles()
    return {
        "is_ready": cause is None,
        "cause": cause,
        "traffic": _describe_traffic(cluster._driver.transport),
        "troubles": [{"kind": kind, "text": text} for kind, text in troubles.items() if text],
    }


def _describe_traffic(transport: Transport) -> str:
    """Say whether a transport's traffic is encrypted."""
    if transport.keyring is not None or _has_tls(transport):
        return "encrypted" if transport.is_protected else "partly encrypted"
    # A network in memory, for example, is protected without any encryption.
    return "private transport" if transport.is_protected else "not encrypted"


def _has_tls(transport: Transport) -> bool:
    """Return whether a layer of the transport has certificates, as its statistics show."""
    layer: Any = transport.statistics()
    while layer is not None:
        if hasattr(layer, "certificate_ends"):
            return True
        layer = getattr(layer, "inner", None)
    return False


def data_record(cluster: Cluster) -> Record:
    """Return the names and sizes of a member's data.

    The keys and values of expiring maps are left out, because they are often secrets.
    """
    maps, maps_fullness = cluster._expiring_usage()
    listed_maps = _largest_first(maps)[:MAPS_MAX]
    failing = {failure.topic: failure for failure in cluster._failing_topics()}
    subscribers = {
        topic: count
        for topic, count in cluster._driver.topics.subscriber_counts().items()
        if topic in failing or not topic.startswith(BACKGROUND_PREFIX)
    }
    listed_topics = heapq.nsmallest(
        TOPICS_LISTED,
        subscribers,
        key=lambda topic: (topic not in failing, -subscribers[topic], topic),
    )
    return {
        "maps": [
            {"name": usage.name, "keys": usage.keys, "bytes": usage.size} for usage in listed_maps
        ],
        "more_maps": len(maps) - len(listed_maps),
        "maps_used_ratio": maps_fullness,
        "shared_used_ratio": cluster._shared_fullness(),
        "topics": [
            _topic_record(topic, subscribers[topic], failing.get(topic)) for topic in listed_topics
        ],
        "more_topics": len(subscribers) - len(listed_topics),
        "failing_topics": len(failing),
        "gaps": cluster.statistics().engine.counters.get("topic_gap", 0),
    }


def _topic_record(topic: str, subscribers: int, failure: FailingTopic | None) -> Record:
    """Return a topic's entry in ``/data``."""
    record: Record = {"name": topic, "subscribers": subscribers}
    if failure is None:
        return record
    return {**record, "is_failing": True, "reason": failure.reason, "sender": failure.sender}


def _largest_first(maps: list[MapUsage]) -> list[MapUsage]:
    """Sort maps by their share of all records or of all bytes, since either can fill them."""
    records = sum(usage.records for usage in maps) or 1
    size = sum(usage.size for usage in maps) or 1
    return sorted(maps, key=lambda usage: -max(usage.records / records, usage.size / size))
