"""The Prometheus metrics of a member."""

import json
import re
from contextlib import AsyncExitStack
from urllib.request import urlopen

import pytest
import trio
import yaml
from prometheus_client import CollectorRegistry, generate_latest, start_http_server

from tests.api.scraping import registered, samples, troubles
from tests.compatibility.versions import CURRENT
from tests.project.files import ROOT
from tests.transports.tls_helpers import over
from trio_gossip import Cluster, Config, LocalProtocolError, open_cluster, start_member
from trio_gossip.metrics import PREFIX, ClusterCollector
from trio_gossip_transports import (
    EncryptedTransport,
    Key,
    Keyring,
    MemoryNetwork,
    open_socket_transport,
)


@pytest.mark.long
async def test_each_kind_of_trouble_has_a_gauge_an_alert_and_an_entry(gossip_network):
    async with gossip_network.cluster("a") as a:
        gauges = troubles(a)
    kinds = re.findall(r'``"(.+?)"``', Cluster.trouble.__doc__)
    assert list(gauges.items()) == [(kind, 0) for kind in kinds]
    (group,) = yaml.safe_load((ROOT / "docs" / "deploy" / "alerts.yaml").read_text())["groups"]
    condition = r'(?:max by \(job, cluster\) \()?trio_gossip_trouble{kind="(.+?)"} == 1'
    alerts = [
        (rule["alert"], found[1])
        for rule in group["rules"]
        if (found := re.match(condition, rule["expr"]))
    ]
    page = (ROOT / "docs" / "operate/troubleshooting.md").read_text()
    entries = re.findall(r"(?m)^\| `(Gossip\w+)` \| `([a-z ]+)` \| \w", page)
    assert [kind for _, kind in entries] == kinds
    assert sorted(alerts) == sorted(entries)


@pytest.mark.long
async def test_a_serious_trouble_does_not_hide_another_from_the_gauges(gossip_network):
    async with gossip_network.clusters("a", "b", "c", store="gossip.db") as (a, _, _):
        gossip_network.isolate("a")
        with gossip_network.lock_store("a"):
            await gossip_network.run_for(30)
            assert a.trouble()[0] == "cut off"
            assert [kind for kind, value in troubles(a).items() if value] == [
                "cut off",
                "not saving",
            ]
        gossip_network.heal()
        await gossip_network.run_for(40)
        assert not any(troubles(a).values())


@pytest.mark.long
async def test_metrics_follow_the_cluster(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):
        registry = registered(a)
        b.shared.set("key", b"value")
        await gossip_network.crash("c")
        await a.wait_member("c", state="failed")
        found = samples(generate_latest(registry).decode())
        assert found["members", "alive"] == 2
        assert found["members", "failed"] == 1
        versions = {key[1]: value for key, value in found.items() if key[0] == "member_versions"}
        assert versions == {CURRENT: 2}, "the failed member does not count"
        assert found["member_changes_total", "failed"] == 1
        assert found["probes_total", "answered"] > 0
        counted = found["probe_round_trip_seconds_count",]
        assert counted == found["probe_round_trip_seconds_bucket", "+Inf"] > 0
        assert found["gossip_delay_seconds_count",] == 1
        assert found["keys",] == 0
        assert len({name for name, *_ in found}) >= 30
        assert len(found) >= 60


@pytest.mark.long
async def test_call_durations_include_calls_that_are_cancelled(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("sleep")
        async def sleep(question):
            await trio.sleep(float(question.payload))

        await a.ask("b", "sleep", b"0.3")
        with trio.move_on_after(2):
            await a.ask("b", "sleep", b"60")
        found = samples(generate_latest(registered(a)).decode())
    bounds = ("0.25", "0.5", "1.0", "2.5", "+Inf")
    assert [found["question_duration_seconds_bucket", each] for each in bounds] == [0, 1, 1, 2, 2]


@pytest.mark.long
async def test_topics_have_metrics_for_messages_gaps_and_the_log(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with a.subscribe("news", gaps=True) as messages:
            for _ in range(3):
                b.publish("news", bytes(1000))
                await anext(messages)
            publisher = samples(generate_latest(registered(b)).decode())
            await gossip_network.crash("b")
            await anext(messages)
        subscriber = samples(generate_latest(registered(a)).decode())
    for found, expected in ((publisher, [3, 0, 0]), (subscriber, [0, 3, 1])):
        counts = [found["topic_messages_total", way] for way in ("published", "delivered")]
        assert [*counts, found["topic_gaps_total",]] == expected
    assert publisher["topic_log_bytes",] >= 3000
    assert subscriber["topic_log_bytes",] == 0


@pytest.mark.long
async def test_topic_messages_count_in_each_subscription_until_read_or_closed(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        def unread():
            gauge = samples(generate_latest(registered(a)).decode())["topic_unread_bytes",]
            assert gauge == a.statistics().topic_unread_bytes
            return gauge

        cost = 1000 + 128
        assert unread() == 0
        with a.subscribe("news") as messages:
            with a.subscribe("news", limit=2 * cost):
                for _ in range(3):
                    b.publish("news", bytes(1000))
                await gossip_network.run_for(2)
                assert unread() == 5 * cost
                assert b.statistics().topic_unread_bytes == 0
            for left in (3, 2, 1):
                assert unread() == left * cost
                await anext(messages)
            assert unread() == 0


@pytest.mark.long
async def test_a_failed_member_stays_in_the_metrics_after_it_is_reaped(gossip_network):
    async with gossip_network.clusters("a", 'b"1"', "c") as (a, _, _):
        await gossip_network.crash('b"1"')
        await gossip_network.run_for(100)
        found = samples(generate_latest(registered(a)).decode())
        assert found["members", "failed"] == 1
        (gone,) = a.gone()
        assert found["gone_timestamp_seconds", 'b"1"', gone.reason, "failed"] == gone.since


@pytest.mark.long
async def test_two_clusters_in_one_process_do_not_hide_each_other(gossip_network):
    async with (
        gossip_network.clusters("a", "b", cluster="shop") as (a, _),
        gossip_network.clusters("c", cluster="bank") as (c,),
    ):
        registry = CollectorRegistry()
        registry.register(ClusterCollector(a, c))
        for cluster, member, alive in (("shop", "a", 2), ("bank", "c", 1)):
            labels = {"cluster": cluster, "member": member, "state": "alive"}
            assert registry.get_sample_value(f"{PREFIX}members", labels) == alive
        assert generate_latest(registry).count(b"# TYPE trio_gossip_members gauge") == 1


@pytest.mark.long
async def test_packets_are_counted_by_the_layer_that_carries_them():
    network, key = MemoryNetwork(), Key.generate()
    async with AsyncExitStack() as stack:

        async def member(name):
            streams = over(network.transport(name), name)
            sealed = EncryptedTransport(streams, Keyring([key]), accept_plain=True)
            transport = await stack.enter_async_context(sealed)
            return await stack.enter_async_context(open_cluster(Config.lan(name=name), transport))

        a, b = await member("a"), await member("b")
        await b.join([a.local.address])
        await trio.sleep(9)
        found = samples(generate_latest(registered(a)).decode())
        statistics = a.statistics().transport
        assert found["packets_total", "sent"] == statistics.inner.packets.sent > 5
        assert found["bytes_total", "received"] > 9 * found["packets_total", "received"] > 0
        # The counters show that a handshake took place and that nothing was lost.
        assert statistics.packets["hello_sent"]
        assert not sum(count for (name, *_), count in found.items() if "dropped" in name)


@pytest.mark.long
@pytest.mark.sockets
async def test_metrics_can_be_scraped_over_http_from_another_thread():
    async with (
        await open_socket_transport("127.0.0.1", 0) as transport,
        open_cluster(Config.local(name="ä"), transport) as cluster,
    ):
        registry = registered(cluster)
        server, thread = start_http_server(0, "127.0.0.1", registry)
        url = f"http://127.0.0.1:{server.server_port}/metrics"
        try:
            data = await trio.to_thread.run_sync(lambda: urlopen(url, timeout=30).read())
        finally:
            server.shutdown()
            server.server_close()
            thread.join()
        found = samples(data.decode())
        assert found["member_info", str(cluster.local.address), "ä"] == 1
        assert found["packets_total", "sent"] >= 0
        assert found["bytes_total", "received"] >= 0


def test_no_metrics_are_reported_after_the_event_loop_has_ended():
    async def main():
        async with (
            await open_socket_transport("127.0.0.1", 0) as transport,
            open_cluster(Config.local(name="a"), transport) as cluster,
        ):
            return registered(cluster)

    assert generate_latest(trio.run(main)) == b""


async def test_statistics_are_plain_json_with_one_call(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        found = a.statistics().as_dict()
        assert json.loads(json.dumps(found)) == found
        assert found["engine"]["active"] == 1


@pytest.mark.long
@pytest.mark.sockets
def test_a_blocking_member_reports_metrics_until_it_is_closed():
    with start_member("a", "127.0.0.1:0") as a:
        registry = registered(a)
        assert samples(generate_latest(registry).decode())["members", "alive"] == 1
    assert generate_latest(registry) == b""  # as after trio.run has returned


def shared_ratio(cluster):
    return samples(generate_latest(registered(cluster)).decode())["shared_used_ratio",]


@pytest.mark.long
@pytest.mark.parametrize(
    "limit",
    [
        {"state_records_max": 4},
        {"state_owner_records_max": 4},
        {"state_bytes_max": 400},
        {"state_owner_bytes_max": 400},
    ],
)
async def test_the_shared_ratio_reaches_one_at_each_limit(gossip_network, limit):
    async with gossip_network.cluster("a", **limit) as a:
        for number in range(4):
            assert shared_ratio(a) == number / 4
            a.shared.set(str(number), bytes(99))
        assert shared_ratio(a) == 1
        with pytest.raises(LocalProtocolError, match="no room"):
            a.shared.set("4", b"")
        a.shared.delete("0")
        assert shared_ratio(a) == 0.75


@pytest.mark.long
@pytest.mark.parametrize("limit", [{"state_bytes_max": 400}, {"state_owner_bytes_max": 400}])
async def test_the_shared_ratio_is_one_while_a_refused_write_does_not_fit(gossip_network, limit):
    async with gossip_network.cluster("a", **limit) as a:
        a.shared.set("0", bytes(299))
        with pytest.raises(LocalProtocolError, match="no room"):
            a.shared.set("1", bytes(299))
        assert shared_ratio(a) == 1
        a.shared.set("1", bytes(59))
        assert shared_ratio(a) == 0.9


@pytest.mark.long
async def test_the_shared_ratio_ignores_a_quota_that_was_not_set(gossip_network):
    async with gossip_network.cluster("a") as a:
        a.shared.set("key", b"")
        assert shared_ratio(a) == 1 / a.config.state_records_max
