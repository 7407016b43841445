"""Fixtures for the agent's options."""

import pytest

from tests.cli.processes import run
from trio_gossip import Key


@pytest.fixture
def shared_key(monkeypatch):
    """Give every agent the same key, as a cluster of several hosts needs."""
    monkeypatch.setenv("TRIO_GOSSIP_KEY", Key.generate().text)


@pytest.fixture
def agent_settings(tmp_path, monkeypatch):
    """Provide a function that returns the settings with which an agent would start."""
    found = []

    async def run_agent(settings):
        found.append(settings)

    def start(*options, file='bind = "127.0.0.1"'):
        (tmp_path / "agent.toml").write_text(file)
        result = run("agent", "--config", tmp_path / "agent.toml", *options)
        assert result.exit_code == 0, result.output
        return found.pop()

    monkeypatch.setattr("trio_gossip.cli.agent.agent.run_agent", run_agent)
    return start
