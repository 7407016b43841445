"""The alert and the dashboard tell a split from scaling, although scrapes differ in age."""

from __future__ import annotations

import math
from random import Random
from typing import NamedTuple

import pytest

from tests.peers.promtool import alert_rules, check_rules, expect, needs_prometheus, panel_query
from trio_gossip.metrics import PREFIX

pytestmark = [pytest.mark.peers, needs_prometheus]
at_each_interval = pytest.mark.parametrize("interval", [10, 30, 60])

MINUTES = 8
CHANGE_AT = 180
STALE_AFTER = 2.1  # intervals for which Prometheus keeps the last sample of a removed target
FIRING = 'ALERTS{alertname="GossipSplit", alertstate="firing"}'


class Pod(NamedTuple):
    """A member, with the seconds at which it joins, leaves, and moves to a split's other side.

    Members with the same ``host`` are the workers of one target. Any other is a target of its own.
    """

    joins: float = 0
    leaves: float = math.inf
    splits: float = math.inf
    host: str | None = None

    def sees(self, other, second):
        is_same_side = (second < self.splits) == (second < other.splits)
        return is_same_side and other.joins <= second < other.leaves


def recycled(host, lifetime, *, gap=0, splits=math.inf):
    """Return all generations of a host's two workers. A replacement takes ``gap`` seconds."""
    starts = range(-lifetime, MINUTES * 60, lifetime // 2)
    return [Pod(start + gap, start + lifetime, splits, host) for start in starts]


STEADY = [Pod()] * 3
STEPS = range(CHANGE_AT, CHANGE_AT + 180, 6)
SCALING = {
    "down": [Pod(leaves=second) for second in STEPS],
    "up": [Pod(joins=second) for second in STEPS],
    "up and down": [Pod(joins=second - 180, leaves=second) for second in STEPS],
    "rollout": [Pod(joins=second) for second in STEPS]
    + [Pod(leaves=second + 5) for second in STEPS],
    "down, with replaced workers": [Pod(leaves=second) for second in STEPS]
    + [Pod(joins=second, leaves=second + 60) for second in STEPS[::5]],
    "more workers": [Pod(host="a")] + [Pod(joins=second, host="a") for second in STEPS],
    "fewer workers": [Pod(host="a")] + [Pod(leaves=second, host="a") for second in STEPS],
    "workers move to another host": [Pod(host="a"), Pod(host="b")]
    + [Pod(leaves=second, host="a") for second in STEPS]
    + [Pod(joins=second, host="b") for second in STEPS],
    "recycled workers": recycled("a", 40, gap=3) + recycled("b", 90, gap=3),
    "down, with recycled workers": [Pod(leaves=second) for second in STEPS] + recycled("a", 40),
}
SPLITS = {
    "old members": [Pod(splits=CHANGE_AT)] * 3,
    "new members": [Pod(joins=CHANGE_AT, splits=0)] * 3,
    "while scaling down": [Pod(splits=CHANGE_AT)] * 3 + SCALING["down"],
    "while scaling up": [Pod(splits=CHANGE_AT)] * 3 + SCALING["up"],
}


def metrics_of(number, pods, second, *, lists_failed):
    """Return the values of one scrape, by metric and label."""
    pod = pods[number]
    metrics = {
        ("members", 'state="alive"'): sum(pod.sees(other, second) for other in pods),
        ("member_info", f'name="{number}"'): 1,
        ("isolated", ""): 0,
        ("ready", ""): 1,
    }
    for name, other in enumerate(pods):
        if lists_failed and not pod.sees(other, second):
            metrics["gone_timestamp_seconds", f'state="failed",name="{name}"'] = CHANGE_AT
    return metrics


def scrape(pods, interval, *, lists_failed=False):
    """Return series with a step of a second, for which each target has its own scrape times."""
    random = Random(0)
    series = {}
    offsets = {}
    stale_after = {}
    for number, pod in enumerate(pods):
        instance = pod.host or number
        offset = offsets.setdefault(instance, random.randrange(interval))
        source = f'job="gossip",instance="{instance}",member="{number}"'
        for second in range(offset, MINUTES * 60, interval):
            if not pod.joins <= second < pod.leaves:
                continue
            metrics = metrics_of(number, pods, second, lists_failed=lists_failed)
            for (metric, labels), value in metrics.items():
                name = f"{PREFIX}{metric}{{{source},{labels}}}"
                series.setdefault(name, {})[second] = value
                # A worker's target stays, so the next scrape ends the series.
                stale_after[name] = 1 if pod.host else STALE_AFTER

    inputs = []
    for name, samples in series.items():
        end = max(samples) + math.ceil(stale_after[name] * interval)
        values = " ".join(str(samples.get(second, "_")) for second in range(end))
        inputs.append({"series": name, "values": f"{values} stale"})
    return inputs


def split_on_dashboard():
    kind = 'label_replace(vector(1), "kind", "split cluster", "", "")'
    return f"({panel_query('What is wrong')}) and on (kind) {kind}"


def check(folder, series, tests):
    options = {"step": "1s", "evaluation_interval": "10s", "only": "GossipSplit"}
    check_rules(folder, series, promql_expr_test=tests, **options)


def check_split_is_reported(folder, series, since):
    tests = []
    for query in (FIRING, split_on_dashboard()):
        tests.append(expect(f"group({query})", CHANGE_AT // 60, []))
        for second in (since, MINUTES * 60 - 10):
            tests.append(expect(f"group({query})", 0, [""]) | {"eval_time": f"{second}s"})
    check(folder, series, tests)


@pytest.mark.parametrize("scaling", SCALING)
@at_each_interval
def test_scaling_is_not_a_split(tmp_path, interval, scaling):
    series = scrape(STEADY + SCALING[scaling], interval)
    never = [
        expect(f"count_over_time(({query})[{MINUTES}m:10s])", MINUTES, [])
        for query in (FIRING, split_on_dashboard())
    ]
    check(tmp_path, series, never)


@pytest.mark.parametrize("split", SPLITS)
@at_each_interval
def test_partial_lists_are_a_split_two_minutes_after_their_scrape(tmp_path, interval, split):
    series = scrape(STEADY + SPLITS[split], interval)
    check_split_is_reported(tmp_path, series, since=CHANGE_AT + interval + 120)


@pytest.mark.parametrize("lifetime", [40, 90, 180])
@at_each_interval
def test_a_split_is_reported_although_all_workers_are_recycled(tmp_path, interval, lifetime):
    workers = recycled("a", lifetime) + recycled("b", lifetime, splits=CHANGE_AT)
    check_split_is_reported(tmp_path, scrape(workers, interval), since=CHANGE_AT + interval + 120)


@at_each_interval
def test_running_members_that_are_listed_as_failed_are_a_split_after_a_minute(tmp_path, interval):
    series = scrape(STEADY + SPLITS["old members"], interval, lists_failed=True)
    check_split_is_reported(tmp_path, series, since=CHANGE_AT + interval + 60)


def test_the_dashboard_has_the_expression_of_the_alert():
    rule = alert_rules()["GossipSplit"]
    assert "".join(rule["expr"].split()) in "".join(panel_query("What is wrong").split())
