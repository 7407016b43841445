"""Prometheus and Docker Compose accept their files in docs/deploy."""

import os

import pytest

from tests.project.test_deploy import FILES, SECRET, TOKEN, tool

pytestmark = pytest.mark.peers


@pytest.mark.needs("Prometheus")
def test_promtool_accepts_the_config_and_the_alert_rules():
    tool("promtool", "check", "config", "--syntax-only", FILES / "prometheus.yaml")
    tool("promtool", "check", "rules", FILES / "alerts.yaml")


@pytest.mark.needs("Compose")
def test_docker_compose_accepts_the_compose_file():
    variables = os.environ | {TOKEN: SECRET, "TRIO_GOSSIP_KEY": SECRET}
    tool("docker-compose", "-f", FILES / "compose.yaml", "config", "--quiet", env=variables)
