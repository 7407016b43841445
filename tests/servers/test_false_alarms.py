"""A healthy cluster of real processes raises no alarm, and a split one reports its doubled jobs.

The test plays one round of deploys. With ``--healthy-minutes=30``, it repeats the round for half an
hour, which is long enough for the alerts that wait. ``-s`` shows what has happened.
"""

import time
from collections import Counter
from itertools import count, product

import pytest

from tests.compatibility.versions import unpack
from tests.project.files import ROOT
from tests.servers.deployment import HOSTS, LASTING_HOSTS, deployment
from trio_gossip._util.version import VERSION

pytestmark = [pytest.mark.slow, pytest.mark.sockets, pytest.mark.needs("Prometheus", "nftables")]

LIBRARIES = ("trio", "asyncio")
EXTRA_HOST = HOSTS[-1]

OF_A_BUSY_MACHINE = ("this member's thread woke", "still draining")


def replace_each_worker(cluster, code, release):
    """Start each successor before its predecessor stops, as the manual advises."""
    for worker in list(cluster.running):
        cluster.start([(worker.host, worker.library)], code, release)
        cluster.stop([worker])


def restart_each_host(cluster, code, release):
    """Stop a host's workers together and then start new ones, as a process manager does."""
    for host in LASTING_HOSTS:
        cluster.stop([worker for worker in cluster.running if worker.host == host])
        cluster.start(product([host], LIBRARIES), code, release)


def scale_up_and_down(cluster, code, release):
    cluster.start(product([EXTRA_HOST], LIBRARIES), code, release)
    cluster.command(cluster.running[-1:], "trigger")
    cluster.stop(cluster.running[-2:])


def wait_for_scrapes(cluster):
    """Let the workers run until Prometheus has seen each of them."""
    names = {worker.name for worker in cluster.running}
    cluster.prometheus.wait_until(lambda: names <= cluster.prometheus.members())


def play_round(cluster, previous, releases):
    """Upgrade, roll back, and upgrade again. Rotate the key and scale after each deploy."""
    deploys = [
        (replace_each_worker, ROOT),
        (restart_each_host, previous),
        (restart_each_host, ROOT),
        (replace_each_worker, ROOT),
        (replace_each_worker, previous),
    ]
    for deploy, code in deploys:
        release = next(releases)
        deploy(cluster, code, release)
        cluster.command(cluster.running[:1], "rotate")
        scale_up_and_down(cluster, code, release)
        wait_for_scrapes(cluster)


def warnings_of(cluster, version):
    workers = [worker for worker in cluster.started if worker.reports["ready"] == [version]]
    return [f"{it.name}: {text}" for it in workers for text in it.reports["warning"]]


def is_logged(cluster, phrase):
    return any(phrase in text for text in cluster.all("warning"))


def check_that_all_was_quiet(cluster):
    print(f"\nworkers by version: {dict(Counter(cluster.all('ready')))}")
    print(f"releases: {len(cluster.all('ran once'))}, periods: {len(cluster.all('tick'))}")
    for version in sorted(set(cluster.all("ready"))):
        print(f"warnings of {version}:", *warnings_of(cluster, version), sep="\n  ")

    warnings = warnings_of(cluster, VERSION)
    assert [text for text in warnings if not any(it in text for it in OF_A_BUSY_MACHINE)] == []
    assert cluster.prometheus.alerts() == set()
    assert cluster.all("call failed") == []
    for runs in (cluster.all("ran once"), cluster.all("tick")):
        assert runs
        assert len(set(runs)) == len(runs)


def check_that_a_split_is_reported(cluster):
    side = HOSTS[:2]  # it has the first address, and so wins the tie
    winners = [worker for worker in cluster.running if worker.host in side]
    losers = [worker for worker in cluster.running if worker.host not in side]
    with cluster.split(side):
        cluster.wait_until_all_see(len(winners))
        cluster.command(winners, "once invoice")
        cluster.wait_until(lambda: is_logged(cluster, "silent hosts may be running the jobs"))
        # An operator's mistake ends the wait, so that both sides run the jobs.
        for worker in winners:
            cluster.command(losers[:1], f"forget {worker.name}")
        cluster.command(losers, "once invoice")
    assert cluster.all("ran once").count("invoice") == 2

    cluster.wait_until(lambda: is_logged(cluster, "'invoice' has succeeded twice"))
    cluster.wait_until(lambda: is_logged(cluster, "'lead' has had two runners"))
    cluster.prometheus.wait_until(lambda: "GossipJobRanTwice" in cluster.prometheus.alerts())
    print("alerts after the split:", *cluster.prometheus.alerts())
    print("warnings after the split:", *warnings_of(cluster, VERSION), sep="\n  ")


def test_deploys_raise_no_alarm_and_a_split_reports_its_doubled_jobs(tmp_path, pytestconfig):
    previous = unpack(tmp_path / "previous")
    end = time.monotonic() + 60 * pytestconfig.getoption("healthy_minutes")
    releases = count()
    with deployment(tmp_path) as cluster:
        cluster.start(product(LASTING_HOSTS, LIBRARIES), previous, next(releases))
        play_round(cluster, previous, releases)
        while time.monotonic() < end:
            play_round(cluster, previous, releases)

        last_release = next(releases)
        restart_each_host(cluster, ROOT, last_release)
        cluster.start(product([EXTRA_HOST], LIBRARIES), ROOT, last_release)
        wait_for_scrapes(cluster)
        check_that_all_was_quiet(cluster)
        check_that_a_split_is_reported(cluster)
