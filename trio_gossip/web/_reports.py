"""What the live page is told of a member's condition and of its data."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Final

from trio_gossip._api.expiring import MAPS_MAX
from trio_gossip._api.status import transport_layers
from trio_gossip.services._rpc.tally import BACKGROUND_PREFIX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._api.expiring import MapUsage
    from trio_gossip._api.status import Status
    from trio_gossip._model.as_json import Record
    from trio_gossip.services._topics.outages import FailingTopic

TOPICS_LISTED: Final = 50
"""Maximum number of topics in ``/data`` and on the live page. Failing topics come first, then
those with the most subscribers. The rest are only counted.
"""


def status_record(status: Status) -> Record:
    """Return a member's readiness, the protection of its traffic, and all of its troubles."""
    troubles = status.troubles
    return {
        "is_ready": status.unready_cause is None,
        "cause": status.unready_cause,
        "traffic": status.traffic,
        "troubles": [{"kind": kind, "text": text} for kind, text in troubles.items() if text],
    }


def certificate_seconds_left(status: Status, unix_time: float) -> dict[str, int]:
    """Return the time until the member's and the CA's certificates expire; nothing without TLS."""
    return {
        name: round(ends_at - unix_time)
        for layer in transport_layers(status.statistics.transport)
        for name, ends_at in getattr(layer, "certificate_ends", {}).items()
    }


def data_record(status: Status) -> Record:
    """Return the names and sizes of a member's data.

    The keys and values of expiring maps are left out, because they are often secrets.
    """
    listed_maps = _largest_first(status.maps)[:MAPS_MAX]
    failing = {failure.topic: failure for failure in status.failing_topics}
    subscribers = {
        topic: count
        for topic, count in status.subscribers.items()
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
        "more_maps": len(status.maps) - len(listed_maps),
        "maps_used_ratio": status.maps_fullness,
        "shared_used_ratio": status.shared_fullness,
        "topics": [
            _topic_record(topic, subscribers[topic], failing.get(topic)) for topic in listed_topics
        ],
        "more_topics": len(subscribers) - len(listed_topics),
        "failing_topics": len(failing),
        "gaps": status.statistics.engine.counters.get("topic_gap", 0),
    }


def _topic_record(topic: str, subscribers: int, failure: FailingTopic | None) -> Record:
    record: Record = {"name": topic, "subscribers": subscribers}
    if failure is None:
        return record
    return {**record, "is_failing": True, "reason": failure.reason, "sender": failure.sender}


def _largest_first(maps: Sequence[MapUsage]) -> list[MapUsage]:
    """Sort maps by their share of all records or of all bytes, since either can fill them."""
    records = sum(usage.records for usage in maps) or 1
    size = sum(usage.size for usage in maps) or 1
    return sorted(maps, key=lambda usage: -max(usage.records / records, usage.size / size))
