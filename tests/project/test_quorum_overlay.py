"""The patches of the quorum's Kustomize overlay fit the two manifests, and each other."""

import pytest
import yaml

from tests.platforms.kubernetes import DNS_TTL
from tests.project.files import ROOT, project_files

FILES = ROOT / "docs" / "deploy"


def load(name):
    return yaml.safe_load((FILES / name).read_text())


OVERLAY = load("kustomization.yaml")
BASES = {
    (resource["kind"], resource["metadata"]["name"]): resource
    for name in OVERLAY["resources"]
    for resource in yaml.safe_load_all((FILES / name).read_text())
}
AGENTS = BASES["StatefulSet", "gossip"]
WEB = BASES["Deployment", "web"]
AGENTS_PATCH = load("quorum/agents.yaml")
WEB_PATCH = load("quorum/web.yaml")

each_patch = pytest.mark.parametrize("patch", [AGENTS_PATCH, WEB_PATCH], ids=["agents", "web"])


def pod(workload):
    return workload["spec"]["template"]["spec"]


def container(workload):
    (only,) = pod(workload)["containers"]
    return only


def option(workload, name):
    """Return the value of an option's variable, or the reference to its Secret."""
    variables = {variable["name"]: variable for variable in container(workload)["env"]}
    variable = variables[f"TRIO_GOSSIP_{name}"]
    return variable.get("value") or variable["valueFrom"]["secretKeyRef"]


@pytest.mark.long
def test_the_overlay_applies_every_patch():
    applied = {FILES / patch["path"] for patch in OVERLAY["patches"]}
    assert applied == set(project_files(FILES / "quorum"))


@each_patch
def test_a_patch_changes_the_existing_container(patch):
    base = BASES[patch["kind"], patch["metadata"]["name"]]
    assert container(patch)["name"] == container(base)["name"]


@each_patch
def test_all_members_list_each_agent_and_also_join_the_running_workers(patch):
    service = AGENTS["spec"]["serviceName"]
    names = [f"gossip-{index}.{service}" for index in range(AGENTS["spec"]["replicas"])]
    assert option(patch, "QUORUM").split() == names
    assert option(patch, "JOIN").split() == [*names, option(WEB, "JOIN")]


def test_the_agents_have_the_cluster_name_and_the_secret_of_the_application():
    for name in ("CLUSTER", "HTTP_TOKEN"):
        assert option(AGENTS_PATCH, name) == option(WEB, name)
    (volume,) = pod(AGENTS_PATCH)["volumes"]
    assert volume["name"] == pod(AGENTS)["volumes"][0]["name"]
    assert volume["secret"]["secretName"] == option(WEB, "KEY")["name"]


def test_each_agent_has_a_store_on_a_volume_that_outlasts_its_pod():
    (claim,) = AGENTS_PATCH["spec"]["volumeClaimTemplates"]
    (mount,) = container(AGENTS_PATCH)["volumeMounts"]
    assert mount["name"] == claim["metadata"]["name"]
    assert option(AGENTS_PATCH, "STORE").startswith(f"{mount['mountPath']}/")
    assert "fsGroup" in pod(AGENTS)["securityContext"], "the agent must be able to write there"


def test_the_next_agent_stops_only_after_dns_gives_the_address_of_a_new_one():
    assert container(AGENTS_PATCH)["readinessProbe"]["initialDelaySeconds"] > DNS_TTL
    assert BASES["PodDisruptionBudget", "gossip"]["spec"]["maxUnavailable"] == 1


def test_the_agents_start_and_resolve_before_they_have_a_quorum():
    assert AGENTS["spec"]["podManagementPolicy"] == "Parallel"
    assert BASES["Service", "gossip"]["spec"]["publishNotReadyAddresses"]
    assert container(AGENTS)["startupProbe"]["httpGet"] == {"path": "/livez", "port": "http"}


def test_the_network_policy_admits_the_agents_where_it_admits_the_workers():
    first_rule = BASES["NetworkPolicy", "web"]["spec"]["ingress"][0]
    assert first_rule["from"] == [{"podSelector": WEB["spec"]["selector"]}]
    agents = {"podSelector": AGENTS["spec"]["selector"]}
    addition = {"op": "add", "path": "/spec/ingress/0/from/-", "value": agents}
    assert load("quorum/policy.yaml") == [addition]
