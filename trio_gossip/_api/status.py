"""A member's figures at one moment, which the metrics, the live page and the commands format."""

# pyright: reportPrivateUsage=false
# The reporters show more of a member than its public interface has.

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, TypeAlias

import attrs
import trio

from trio_gossip._api.diagnostics import most_serious
from trio_gossip._api.job_records import job_records
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._model.members import MemberState
from trio_gossip._runtime.jobs.status import orphans

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from trio_gossip._api.cluster import Cluster
    from trio_gossip._api.expiring import MapUsage
    from trio_gossip._api.statistics import ClusterStatistics
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.as_json import Record
    from trio_gossip._model.config.settings import Config
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.history import GoneMember
    from trio_gossip._runtime.jobs.status import JobStatus
    from trio_gossip.services._quorum.mismatches import Mismatch
    from trio_gossip.services._rpc.tally import CallTotals
    from trio_gossip.services._topics.outages import FailingTopic

Traffic: TypeAlias = Literal["encrypted", "partly encrypted", "private transport", "not encrypted"]


@attrs.frozen(kw_only=True)
class Status:
    """A member's condition. Later changes of the member do not show, so any thread may read it.

    A field that is named after an attribute or method of :class:`.Cluster` has its value.

    Attributes:
        bound: The address on which the transport listens.
        hold: Why ``is_ready`` is false, or None.
        unready_cause: Why the member should get no work, which includes isolation, or None.
        troubles: The advice for every kind of trouble, most serious first; empty if it is absent.
        silent_hosts: The entries of the setting ``quorum`` that should respond, but do not.
        quorum_mismatches: The peers and the entries that undo the protection of that setting.
        vacant_seeds: The seeds at which no member was found.
        shared_fullness: How full the shared state is, from 0 to 1. At 1, writes fail.
        maps: The usage of each expiring map, with the most records first.
        maps_fullness: How full all expiring maps are, from 0 to 1.
        subscribers: The number of this member's subscriptions to each topic.
        failing_topics: The subscribed topics whose gaps keep coming.
    """

    config: Config
    local: Member
    bound: Address
    traffic: Traffic
    statistics: ClusterStatistics[Any]

    is_ready: bool
    hold: str | None
    unready_cause: str | None
    is_isolated: bool
    reached: str
    health_score: int
    troubles: Mapping[str, str]

    members: Sequence[Member]
    gone: Sequence[GoneMember]
    silent_hosts: Sequence[str]
    quorum_mismatches: Mapping[Mismatch, Sequence[str]]
    vacant_seeds: Sequence[str]

    shared_fullness: float
    maps: Sequence[MapUsage]
    maps_fullness: float
    subscribers: Mapping[str, int]
    failing_topics: Sequence[FailingTopic]

    @property
    def trouble(self) -> tuple[str, str] | None:
        return most_serious(self.troubles)


@attrs.frozen
class FullStatus:
    """A status with the figures of jobs and calls, which cost too much to be part of each one."""

    status: Status
    jobs: Sequence[JobStatus]
    calls: Sequence[CallTotals]


def read_status(cluster: Cluster[Any]) -> Status:
    """Return a member's status. Only the member's thread may call this."""
    driver = cluster._driver
    driver.own_thread.check()
    statistics = cluster.statistics()
    maps, maps_fullness = cluster._expiring_usage()
    hub = driver.features.topics.hub
    return Status(
        config=cluster.config,
        local=cluster.local,
        bound=driver.transport.local_address,
        traffic=describe_traffic(statistics, is_protected=driver.transport.is_protected),
        statistics=statistics,
        is_ready=cluster.is_ready,
        hold=driver.features.readiness.cause,
        unready_cause=unready_cause(cluster),
        is_isolated=cluster.is_isolated,
        reached=cluster.reached,
        health_score=cluster.health_score,
        troubles=cluster._troubles(),
        members=cluster.members(),
        gone=cluster.gone(),
        silent_hosts=cluster._silent_hosts(),
        quorum_mismatches=cluster._quorum_mismatches(),
        vacant_seeds=cluster._joiner.finder.finding.silence.vacant(),
        shared_fullness=driver.features.state.shared.fullness,
        maps=maps,
        maps_fullness=maps_fullness,
        subscribers=driver.features.topics.subscriber_counts(),
        failing_topics=[] if hub is None else hub.failing_topics(),
    )


@trio.lowlevel.enable_ki_protection  # or Ctrl-C would be raised in a thread that waits for this
def read_full_status(cluster: Cluster[Any]) -> FullStatus:
    """Return all that a scrape shows. Only the member's thread may call this."""
    return FullStatus(read_status(cluster), cluster.jobs(), cluster._call_totals())


def orphan_records(cluster: Cluster[Any]) -> list[Record]:
    """Return a JSON object for each unfinished job that has gone with its last member."""
    return [
        {**record, "last_member": offer.member, "offered_until": offer.until}
        for status, offer in orphans(cluster._driver.features.jobs.board, cluster.config)
        for record in job_records([status])
    ]


def unready_cause(cluster: Cluster[Any], *, may_be_isolated: bool = False) -> str | None:
    """Return why a member should get no work, or None if it is ready.

    A readiness probe needs only this, which costs the same in a cluster of any size.
    """
    if cluster.local.state is MemberState.LEFT:
        return "this member has left"
    if cause := cluster._driver.features.readiness.cause:
        return cause
    # A member that holds the lease of its quorum is the one that has to serve, even alone.
    if cluster.is_isolated and not (may_be_isolated or cluster.config.quorum):
        return "this member is isolated"
    return None


def keys_missing(cluster: Cluster[Any]) -> str | None:
    """Return why reads of shared and expiring keys are refused, or None if they are not."""
    try:
        cluster._driver.features.key_gate.check()
    except PeerUnreachableError as error:
        return str(error)
    return None


def describe_traffic(statistics: ClusterStatistics[Any], *, is_protected: bool) -> Traffic:
    """Say whether a member's traffic is encrypted."""
    layers = transport_layers(statistics.transport)
    has_tls = any(hasattr(layer, "certificate_ends") for layer in layers)
    if statistics.keys > 0 or has_tls:
        return "encrypted" if is_protected else "partly encrypted"
    # A network in memory, for example, is protected without any encryption.
    return "private transport" if is_protected else "not encrypted"


def transport_layers(statistics: Any) -> Iterator[Any]:
    """Yield the statistics of a transport and of the transports it wraps, outermost first.

    The statistics of packets tunnelled over streams precede those of the underlying network. A
    transport without such a tunnel yields None in their place, which has none of the attributes
    that callers look for.
    """
    while statistics is not None:
        yield statistics
        yield getattr(statistics, "packets", None)
        statistics = getattr(statistics, "inner", None)
