"""The calls and topics of replicas leave a healthy cluster green."""

import logging
from collections import Counter
from contextlib import suppress

import pytest
import trio

from tests.api.scraping import troubles
from tests.drivers import driver_of
from tests.spans import record_spans
from trio_gossip import GossipError, open_member
from trio_gossip._api.status import read_status
from trio_gossip.services._topics.outages import FailingTopic
from trio_gossip.web._reports import data_record

NAME = "trio-gossip replica words"


def call_counters(cluster):
    counters = cluster.statistics().engine.counters
    return {name for name in counters if name.startswith(("ask_", "asked_"))}


async def obey(question):
    if question.payload == b"raise":
        raise ValueError
    if question.payload == b"hang":
        await trio.sleep_forever()


async def try_call(cluster, *arguments, **options):
    with suppress(GossipError):
        await cluster.ask(*arguments, **options)


@pytest.mark.long
@pytest.mark.parametrize("name", [NAME, "trio-gossip other", "replica"])
async def test_only_the_calls_of_replicas_stay_out_of_the_totals(gossip_network, name):
    async with gossip_network.clusters("a", "b") as (a, b):
        no_durations = a.statistics().call_durations
        await try_call(a, "b", name)
        b.answers(name)(obey)
        for payload in (b"", b"raise", b"hang"):
            await try_call(a, "b", name, payload, timeout=1)
        with trio.move_on_after(1):
            await a.ask("b", name, b"hang")
        served = call_counters(b)
        gossip_network.partition(["a"], ["b"])
        await try_call(a, "b", name)

        if name == NAME:
            assert call_counters(a) == served == set()
            assert a.statistics().call_durations == no_durations
        else:
            outcomes = ("refused", "answered", "raised", "timed_out", "withdrawn", "lost")
            assert call_counters(a) == {f"ask_{outcome}" for outcome in outcomes}
            assert served == {"asked_unknown", "asked_answered", "asked_raised", "asked_withdrawn"}
            assert a.statistics().call_durations != no_durations


@pytest.mark.long
@pytest.mark.parametrize(("name", "share"), [(NAME, 3), ("trio-gossip other", 0)])
@pytest.mark.parametrize("payload", [b"", b"hang"])
async def test_a_replica_takes_no_turn_of_ask_any(gossip_network, name, share, payload):
    served = Counter()
    async with (
        gossip_network.clusters("a", "b", tags={"role": "worker"}) as (a, b),
        trio.open_nursery() as nursery,
    ):
        b.answers(name)(obey)
        for cluster, label in ((a, b"a"), (b, b"b")):

            @cluster.answers("who")
            async def who(_, label=label):
                return label

        for _ in range(6):
            nursery.start_soon(a.ask, "b", name, payload)
            await trio.sleep(0.1)
            served[await a.ask_any("role", "who")] += 1
        assert [totals.name for totals in a._call_totals()] == ["who", "who"]
        nursery.cancel_scope.cancel()
    assert served[b"b"] == share


@pytest.mark.long
@pytest.mark.parametrize(("name", "is_avoided"), [(NAME, False), ("work", True)])
async def test_a_dial_that_a_replica_gives_up_is_not_hanging(gossip_network, name, is_avoided):
    async with gossip_network.clusters("a", "b") as (a, _):
        gossip_network.partition(["a"], ["b"])
        await try_call(a, "b", name, timeout=0.1)
        assert driver_of(a).features.rpc_client.is_dial_hanging("b") == is_avoided


async def test_the_page_lists_the_topic_of_a_replica_only_while_it_fails(
    gossip_network, monkeypatch
):
    async with gossip_network.clusters("a") as (a,):
        with a.subscribe(NAME, "news"):
            record = data_record(read_status(a))
            assert [topic["name"] for topic in record["topics"]] == ["news"]
            assert record["more_topics"] == 0

            failure = FailingTopic(NAME, "unreachable", "b")
            monkeypatch.setattr(
                type(driver_of(a).features.topics.hub), "failing_topics", lambda _: [failure]
            )
            assert [topic["name"] for topic in data_record(read_status(a))["topics"]] == [
                NAME,
                "news",
            ]


@pytest.mark.long
async def test_joins_and_a_rolling_restart_leave_the_cluster_green(gossip_network, caplog):
    members = []
    states = {}

    async def main(name):
        async with open_member(name, join=["plain"], push_pull_interval=15) as cluster:
            members.append(cluster)
            if name == "answering":
                cluster.answers("work")(obey)
            elif name != "plain":
                word = b"%d" % len(members)
                state = states[name] = {word}
                replica = await cluster.replicate(
                    "words",
                    snapshot=lambda: b" ".join(sorted(state)),
                    merge=lambda data: state.update(data.split()),
                )
                replica.publish(word)
            await trio.sleep_forever()

    names = ("plain", "answering", "a", "b", "c")
    with record_spans() as spans:
        async with gossip_network.programs(main, *names):
            for name in ("a", "b", "c"):
                await trio.sleep(5)
                await gossip_network.terminate(name)
                await gossip_network.restart(name)
            await trio.sleep(65)  # several periodic exchanges

            assert [len(state) for state in states.values()] == [6, 6, 6]
            assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []
            for cluster in members:
                assert call_counters(cluster) <= {"asked_leaving"}  # a refused connection
                assert cluster._call_totals() == []
            for cluster in map(gossip_network.cluster_of, names):
                assert not any(troubles(cluster).values())
                assert data_record(read_status(cluster))["topics"] == []
            assert not spans.get_finished_spans()
