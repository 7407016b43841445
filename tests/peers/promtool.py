"""Prometheus's own evaluation of the alerts and of the dashboard's queries, on given series."""

from __future__ import annotations

import json
import os
import subprocess
from functools import cache

import pytest
import yaml

from tests.project.files import ROOT
from trio_gossip.metrics import ClusterCollector

DASHBOARD = ROOT / "docs" / "grafana.json"
RULES = ROOT / "docs" / "deploy" / "alerts.yaml"

LAZY_COLLECTOR = {"GOGC": "off", "GOMEMLIMIT": "500MiB"}
"""Settings for Go's garbage collector, which would take a third of promtool's time."""

needs_prometheus = pytest.mark.needs("Prometheus")


def scrape(cluster):
    """Yield the name and value of each series that the alerts use."""
    rules = RULES.read_text()
    for family in ClusterCollector(cluster).collect():
        for sample in family.samples:
            if sample.name in rules:
                labels = sample.labels | {"job": "gossip", "instance": cluster.config.name}
                text = ",".join(f'{name}="{value}"' for name, value in labels.items())
                yield f"{sample.name}{{{text}}}", float(sample.value)


@cache
def alert_rules():
    """Return the rule of each alert, by its name."""
    (group,) = yaml.safe_load(RULES.read_text())["groups"]
    return {rule["alert"]: rule for rule in group["rules"]}


def check_rules(folder, series, *, step="1m", evaluation_interval="1m", only=None, **tests):
    """Run promtool's tests with the alerts, on series that have a value for each step.

    If ``only`` names an alert, promtool evaluates no other.
    """
    rules = RULES
    if only:
        rules = folder / "rules.yaml"
        rules.write_text(json.dumps({"groups": [{"name": only, "rules": [alert_rules()[only]]}]}))
    case = {"interval": step, "input_series": series, **tests}
    file = folder / "cases.yaml"
    settings = {"rule_files": [str(rules)], "evaluation_interval": evaluation_interval}
    file.write_text(json.dumps({**settings, "tests": [case]}))  # JSON is YAML, and faster to write
    command = ["promtool", "test", "rules", file]
    done = subprocess.run(command, env=os.environ | LAZY_COLLECTOR, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def panel(title):
    """Return the dashboard's panel with this title."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    (found,) = (each for each in panels if each["title"] == title)
    return found


def panel_query(title):
    """Return a panel's only query, with Grafana's variables filled in."""
    (target,) = panel(title)["targets"]
    variables = json.loads(DASHBOARD.read_text())["templating"]["list"]
    # Without this value, "All" would mean only the instances that have metrics in the time range.
    (everything,) = (each["allValue"] for each in variables if each["name"] == "instance")
    return target["expr"].replace("$instance", everything).replace("$__rate_interval", "5m")


def expect(query, minute, label_sets):
    """Return a test that a query yields exactly these sets of labels, each with the value 1."""
    samples = [{"labels": f"{{{labels}}}", "value": 1} for labels in label_sets]
    return {"expr": query, "eval_time": f"{minute}m", "exp_samples": samples}
