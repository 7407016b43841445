"""The files of the web recipe agree with each other and with the library."""

import json
import re

import pytest
import yaml

from tests.cli.processes import run
from tests.project.files import ROOT
from trio_gossip import Config
from trio_gossip._bootstrap.start import START_TIMEOUT
from trio_gossip._model.seeds import member_ports
from trio_gossip._runtime.drain import LAST_FLUSH_SHARE

FILES = ROOT / "docs" / "deploy"
OBJECTS = {
    (each["kind"], each["metadata"]["name"]): each["spec"]
    for each in yaml.safe_load_all((FILES / "web/kubernetes.yaml").read_text())
}
POD = OBJECTS["Deployment", "web"]["template"]["spec"]
(CONTAINER,) = POD["containers"]
SERVICE = yaml.safe_load((FILES / "web/compose.yaml").read_text())["services"]["web"]


@pytest.mark.parametrize(
    "variables",
    [SERVICE["environment"], {each["name"]: each.get("value") for each in CONTAINER["env"]}],
    ids=["compose", "kubernetes"],
)
def test_the_variables_are_known_and_valid(variables, monkeypatch, tmp_path):
    assert run("keygen", "--out", tmp_path / "keys").exit_code == 0
    secrets = {
        "TRIO_GOSSIP_KEY": (tmp_path / "keys").read_text(),
        "TRIO_GOSSIP_HTTP_TOKEN": "0123456789abcdef",
    }
    assert secrets.keys() <= variables.keys()
    for name, value in (variables | secrets).items():
        monkeypatch.setenv(name, str(value).replace("/var/lib/web", str(tmp_path)))
    result = run("agent", "--bind", "0.0.0.0", "--check-config")
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("protocol", ["TCP", "UDP"])
def test_the_network_policy_opens_exactly_the_ports_of_members_to_members(protocol):
    ports = OBJECTS["NetworkPolicy", "web"]["ingress"][0]["ports"]
    spans = [(x["port"], x.get("endPort", x["port"])) for x in ports if x["protocol"] == protocol]
    assert [port for first, last in spans for port in range(first, last + 1)] == member_ports()


@pytest.mark.parametrize("profile", [Config.lan, Config.wan, Config.local])
def test_the_grace_period_covers_the_hook_the_requests_and_the_drain(profile):
    config, image = profile(name="a"), (FILES / "web/Dockerfile").read_text()
    hook = CONTAINER["lifecycle"]["preStop"]["sleep"]["seconds"]
    requests = int(re.search(r'"--timeout-graceful-shutdown", "(\d+)"', image)[1])
    drain = config.drain_timeout * (1 + LAST_FLUSH_SHARE)
    assert POD["terminationGracePeriodSeconds"] > hook + requests + drain + config.leave_timeout


def test_the_startup_probe_and_uvicorn_outlast_the_longest_start():
    probe = CONTAINER["startupProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] >= 2 * START_TIMEOUT
    image = (FILES / "web/Dockerfile").read_text()
    assert int(re.search(r"WORKER_HEALTHCHECK=(\d+)", image)[1]) >= 2 * START_TIMEOUT


@pytest.mark.long
def test_every_alert_has_a_severity():
    (group,) = yaml.safe_load((FILES / "alerts.yaml").read_text())["groups"]
    assert {rule["labels"]["severity"] for rule in group["rules"]} == {"critical", "warning"}


def test_the_panels_have_their_own_ids_and_do_not_overlap():
    panels = json.loads((FILES.parent / "grafana.json").read_text())["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    cells = [
        (at["x"] + x, at["y"] + y)
        for at in (panel["gridPos"] for panel in panels)
        for x in range(at["w"])
        for y in range(at["h"])
    ]
    assert len(set(cells)) == len(cells)
