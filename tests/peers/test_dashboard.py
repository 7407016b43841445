"""The dashboard agrees with the live page on problems and encryption. Prometheus evaluates it."""

from __future__ import annotations

from collections import defaultdict

import pytest

from tests.peers.promtool import check_rules, expect, needs_prometheus, panel, panel_query, scrape
from trio_gossip import Config, open_cluster
from trio_gossip._api.status import read_status
from trio_gossip._runtime.loop_lag import LoopLag
from trio_gossip.metrics import PREFIX, ClusterCollector
from trio_gossip.web._reports import status_record
from trio_gossip_transports import (
    EncryptedTransport,
    Key,
    Keyring,
    MemoryNetwork,
    open_socket_transport,
)

pytestmark = [pytest.mark.peers, needs_prometheus]


def calls(name, **per_minute):
    """Return the series of a call that is served at a steady rate of each outcome."""
    return {
        f'calls_total{{call="{name}",side="served",outcome="{outcome}"}}': f"0+{count}x10"
        for outcome, count in per_minute.items()
    }


def views(alive):
    """Return the series of three members, of which the first sees this many as alive."""
    series = {f'isolated{{member="{name}"}}': "0x10" for name in "abc"}
    for name, values in {"a": alive, "b": "3x10", "c": "3x10"}.items():
        series[f'members{{state="alive",member="{name}"}}'] = values
    return series


# Each case: ten minutes of some series, and the problems that the panel then shows.
CASES = [
    ({'trouble{kind="slow",member="a"}': "0x10", 'ready{member="a"}': "1x10"}, []),
    ({'trouble{kind="slow",member="a"}': "1x10"}, ["slow"]),
    ({'ready{member="a"}': "0x10", 'worker_up{member="b"}': "0x10"}, ["not ready", "hangs"]),
    ({'trouble{kind="no quorum",member="a"}': "1x10"}, ["no quorum"]),
    (
        {'quorum_host_silent{host="web-1"}': "0x10", 'quorum_host_silent{host="web-2"}': "1x10"},
        ["no response from web-2"],
    ),
    ({'job_failures{key="mail"}': "0x10", 'job_overdue_seconds{key="mail"}': "0x10"}, []),
    (
        {'job_failures{key="mail"}': "1x10", 'job_overdue_seconds{key="mail"}': "60x10"},
        ["failing job mail", "overdue job mail"],
    ),
    ({'job_running{key="mail",member="a"}': "1x10"}, []),
    (
        {f'job_running{{key="mail",member="{name}"}}': "1x10" for name in "ab"},
        ["two runners of the job mail"],
    ),
    (calls("greet", answered=96, raised=4, busy=100), []),
    (
        calls("greet", answered=94, raised=6, busy=100) | calls("ping", answered=1000, raised=0),
        ["failing call greet"],
    ),
    ({"expiring_used_ratio": "0.79x10", "shared_used_ratio": "0.79x10"}, []),
    (
        {"expiring_used_ratio": "0.81x10", "shared_used_ratio": "0.81x10"},
        ["expiring maps nearly full", "shared state nearly full"],
    ),
    (calls("greet", answered=94, invalid=6), ["failing call greet"]),
    ({'job_waiting{key="mail"}': "1x10"}, ["no runner of the job mail"]),
    ({'job_waiting{key="mail",member="a"}': "1x10", 'job_running{key="mail"}': "1x10"}, []),
    ({'gone_timestamp_seconds{name="b",state="failed"}': "5x10"}, ["failed member b"]),
    ({'gone_timestamp_seconds{name="b",state="left"}': "5x10"}, []),
    ({'members{state="failed"}': "1x10"}, ["members are listed as failed"]),
    (  # the member runs, and its peer has already reaped it
        {
            'gone_timestamp_seconds{name="b",state="failed"}': "5x10",
            'member_info{name="b"}': "1x10",
        },
        ["members are listed as failed"],
    ),
    ({'members{state="suspect"}': "1x10"}, ["suspect members"]),
    ({'members{state="suspect"}': "0x10"}, []),
    (views("2x10"), ["split cluster"]),
    (views("3x7 2 3 2"), []),  # in a deploy, some scrapes precede a join and others follow it
    ({'topic_failing{topic="news",reason="invalid"}': "1x10"}, ["failing topic news"]),
    (
        {f'topic_failing{{topic="{name}",reason="unreachable"}}': "1x10" for name in "xy"},
        ["topics have an unreachable publisher on"],
    ),
    (
        {
            'job_overdue_seconds{key="mail",tag="east"}': "60x10",
            'job_overdue_seconds{key="mail",tag="west"}': "0x10",
        },
        ["alert GossipJobOverdue"],
    ),
]


def inputs(series, prefix=PREFIX):
    return [{"series": prefix + name, "values": values} for name, values in series.items()]


def check_first_panel(folder, series, problems):
    """Check the panel's lines, and that only problems have the values that it shows in red."""
    query = panel_query("What is wrong")
    red = panel("What is wrong")["fieldConfig"]["defaults"]["thresholds"]["steps"][-1]["value"]
    lines = [f'kind="{problem}"' for problem in problems]
    tests = [
        expect(f"count by (kind) ({query})", 10, lines or ['kind="No problems"']),
        expect(f"count by (kind) (({query}) >= {red})", 10, lines),
    ]
    check_rules(folder, series, promql_expr_test=tests)


@pytest.mark.parametrize(("series", "shown"), CASES)
def test_the_first_panel_names_what_is_wrong(tmp_path, series, shown):
    check_first_panel(tmp_path, inputs({'ready{member="healthy"}': "1x10"} | series), shown)


def test_the_first_panel_says_that_no_member_is_scraped(tmp_path):
    check_first_panel(tmp_path, inputs({"ready": "1 1 stale"}), ["no member is scraped"])


def test_the_first_panel_names_an_instance_that_cannot_be_scraped(tmp_path):
    series = {
        'up{job="gossip",instance="a:7980"}': "1x10",
        'up{job="gossip",instance="b:7980"}': "0x10",
        f'{PREFIX}ready{{instance="a:7980"}}': "1x10",
    }
    check_first_panel(tmp_path, inputs(series, prefix=""), ["cannot scrape b:7980"])


async def split_and_heal(network, wait):
    with network.partition({"a", "b"}, {"c", "d", "e"}):
        await wait(20)
        await wait(100, is_green=False)


async def restart_each(network, wait):
    for name in "bcde":
        await network.crash(name)
        await wait(10)
        await network.restart(name, join="a")


async def scale_down(network, wait):
    for name in "de":
        await network.cluster_of(name).leave()
        await network.crash(name)
        await wait(10, is_green=True)


@pytest.mark.parametrize("incident", [split_and_heal, restart_each, scale_down])
async def test_the_first_panel_is_red_throughout_a_split_and_ends_green(
    gossip_network, monkeypatch, tmp_path, incident
):
    monkeypatch.setattr("trio_gossip._runtime.loop_lag.Lag.snapshot", lambda _: LoopLag())
    network = gossip_network
    all_clear = f"group(({panel_query('What is wrong')}) < 0)"
    scrapes = []
    tests = []

    async def wait(seconds, *, is_green=None):
        """Scrape all members every ten seconds, and note what the panel must show."""
        for _ in range(seconds // 10):
            await network.run_for(10)
            if is_green is not None:
                test = expect(all_clear, 0, [""] if is_green else [])
                tests.append(test | {"eval_time": f"{10 * len(scrapes)}s"})
            members = map(network.cluster_of, network.running)
            scrapes.append(dict(sample for member in members for sample in scrape(member)))

    async with network.clusters(*"abcde"):
        await wait(70, is_green=True)
        await incident(network, wait)
        await wait(90)
        await wait(10, is_green=True)

    values = defaultdict(lambda: ["stale"] * len(scrapes))
    for step, samples in enumerate(scrapes):
        for name, value in samples.items():
            values[name][step] = f"{value:f}"
    series = inputs({name: " ".join(texts) for name, texts in values.items()}, prefix="")
    check_rules(tmp_path, series, step="10s", promql_expr_test=tests)


def test_one_alert_names_the_failing_topics(tmp_path):
    series = {f'topic_failing{{topic="{name}",reason="invalid"}}': "1x10" for name in "xy"}
    summary = "Subscribers keep missing messages (invalid), and their logs name the publisher."
    alert = {
        "exp_labels": {"reason": "invalid", "severity": "warning"},
        "exp_annotations": {"summary": f"{summary} Topics: x y."},
    }
    test = {"eval_time": "2m", "alertname": "GossipTopicFailing", "exp_alerts": [alert]}
    check_rules(tmp_path, inputs(series), alert_rule_test=[test])


def check_encryption(folder, series, text):
    (mapping,) = panel("Encryption")["fieldConfig"]["defaults"]["mappings"]
    (value,) = (value for value, shown in mapping["options"].items() if shown["text"] == text)
    test = expect(f"({panel_query('Encryption')}) == bool {value}", 0, ['member="a"'])
    check_rules(folder, inputs(series), promql_expr_test=[test])


async def check_encryption_of(transport, folder, text):
    """Check that the panel and the live page both have this text for a member on a transport."""
    async with open_cluster(Config.local(name="a"), transport) as cluster:
        assert status_record(read_status(cluster))["traffic"] == text
        families = {family.name: family for family in ClusterCollector(cluster).collect()}
    series = {'keys{member="a"}': str(families[f"{PREFIX}keys"].samples[0].value)}
    for sample in families[f"{PREFIX}encryption"].samples:
        series[f'encryption{{member="a",state="{sample.labels["state"]}"}}'] = f"{sample.value:d}"
    check_encryption(folder, series, text)


@pytest.mark.sockets
@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({}, "encrypted"),
        ({"accept_plain": True}, "partly encrypted"),
        ({"accept_plain": True, "send_plain": True}, "partly encrypted"),
    ],
)
async def test_a_member_with_keys_is_encrypted_only_without_plain_traffic(tmp_path, options, text):
    async with await open_socket_transport("127.0.0.1", 0) as plain:
        transport = EncryptedTransport(plain, Keyring([Key.generate()]), **options)
        await check_encryption_of(transport, tmp_path, text)


@pytest.mark.sockets
async def test_a_member_without_keys_is_not_encrypted(tmp_path):
    async with await open_socket_transport("127.0.0.1", 0) as transport:
        await check_encryption_of(transport, tmp_path, "not encrypted")


async def test_a_network_in_memory_is_a_private_transport(tmp_path):
    async with MemoryNetwork().transport("a") as transport:
        await check_encryption_of(transport, tmp_path, "private transport")
