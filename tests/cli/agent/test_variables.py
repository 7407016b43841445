"""The agent's keys and lists from variables, and its hints for names that it does not know."""

import os
import sys

import pytest

from tests.cli.processes import refusal, run
from trio_gossip import Key
from trio_gossip.cli.agent.hooks import run_for_each

CHECK = ("agent", "--bind", "127.0.0.1", "--check-config")
KEY = Key.generate()


def test_the_key_variable_overrides_the_file_but_not_the_command_line(agent_settings, monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_KEY", KEY.text)
    found = agent_settings(file='bind = "::1"\nkeyring = "file.keys"')
    assert found.security.keyring.list() == (KEY,)
    assert agent_settings("--keyring", "typed.keys").security.keyring == "typed.keys"


@pytest.mark.parametrize("entry", ['key = "{}"', 'keyring = ["{}"]', 'keyring = "{0},{0}"'])
def test_a_key_in_a_configuration_file_is_rejected_without_being_shown(tmp_path, entry):
    (tmp_path / "agent.toml").write_text(entry.format(KEY.text))
    assert KEY.text[:20] not in refusal(*CHECK, "--config", tmp_path / "agent.toml")


@pytest.mark.sockets
async def test_a_hook_gets_no_variable_that_holds_a_key(tmp_path, monkeypatch):
    other = Key.generate(16)
    withheld = {
        "TRIO_GOSSIP_KEY": KEY.text,
        "COPY": f"'{KEY.text}'",
        "TRIO_GOSSIP_KEYS": other.text,
    }
    kept = {"TRIO_GOSSIP_HTTP_TOKEN": "0" * 32, "TRIO_GOSSIP_KEYRING": "a", "TRIO_GOSSIP_MINE": "a"}
    for name, value in (withheld | kept).items():
        monkeypatch.setenv(name, value)

    async def one_event():
        yield {"event": "member_joined"}

    with (tmp_path / "output").open("wb") as output:
        await run_for_each(["env"], one_event(), output)
    names = {line.partition("=")[0] for line in (tmp_path / "output").read_text().splitlines()}
    assert names & {*withheld, *kept} == {*kept}


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("TRIO_GOSSIP_SEEDS", "TRIO_GOSSIP_JOIN"),
        ("TRIO_GOSSIP_SEED", "TRIO_GOSSIP_JOIN"),
        ("TRIO_GOSSIP_TAGS", "TRIO_GOSSIP_TAG"),
        ("TRIO_GOSSIP_KEYS", "TRIO_GOSSIP_KEY"),
        ("TRIO_GOSSIP_KEYRING_FILE", "TRIO_GOSSIP_KEYRING"),
        ("TRIO_GOSSIP_PORT", "TRIO_GOSSIP_BIND"),
        ("TRIO_GOSSIP_HTTP_TOKN", "TRIO_GOSSIP_HTTP_TOKEN"),
        ("TRIO_GOSSIP_DRAIN_TIMEOUT", "TRIO_GOSSIP_SET=drain_timeout=VALUE"),
        ("trio_gossip_key", "TRIO_GOSSIP_KEY"),
        ("TRIOGOSSIP_KEY", "TRIO_GOSSIP_KEY"),
        ("\ufeffTRIO_GOSSIP_KEY", "TRIO_GOSSIP_KEY"),
    ],
)
@pytest.mark.usefixtures("shared_key")
def test_an_unknown_variable_fails_the_check_and_otherwise_warns(
    name, meant, agent_settings, monkeypatch, caplog
):
    monkeypatch.setenv(name, KEY.text)
    line = f"unknown variable {ascii(name)[1:-1]}; did you mean {meant}?"
    assert refusal(*CHECK) == f"trio-gossip: {line}\n"
    agent_settings()
    assert caplog.messages == [line]


@pytest.mark.parametrize(
    "name", ["TRIO_GOSSIP_KEYS", "TRIO_GOSSIP_KEYRING_FILE", "trio_gossip_key"]
)
def test_a_misspelt_key_variable_stops_an_agent_that_has_no_other_key(name, monkeypatch):
    monkeypatch.setenv(name, KEY.text)
    error = refusal("agent", "--bind", "127.0.0.1:0")
    assert f"{name} has given this member no keys" in error
    assert KEY.text[:20] not in error


@pytest.mark.parametrize("service", ["TRIO_GOSSIP", "TRIO_GOSSIP_HTTP", "TRIO_GOSSIP_SHOP_2"])
def test_the_variables_of_a_kubernetes_service_and_of_a_hook_are_known(service, monkeypatch):
    for name in ("SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_GOSSIP_UDP", "PORT_7946_TCP_ADDR"):
        monkeypatch.setenv(f"{service}_{name}", "1")
    for name in ("PORT", "PORT_7946_UDP"):
        monkeypatch.setenv(f"{service}_{name}", "udp://10.0.0.1:7946")
    for name in ("HTTP_TOKEN", "ASKER", "QUESTION"):
        monkeypatch.setenv(f"TRIO_GOSSIP_{name}", "a")
    assert run(*CHECK).output == "the configuration is valid\n"


@pytest.mark.parametrize(
    ("option", "meant"),
    [("--seeds", "--join"), ("--key", "TRIO_GOSSIP_KEY"), ("--quiet", "--set quiet=VALUE")],
)
def test_a_hint_names_the_option_that_was_meant(option, meant):
    assert refusal(*CHECK, f"{option}={KEY.text}").endswith(f"{option}; did you mean {meant}?\n")


@pytest.mark.parametrize("name", ["seeds", "seed"])
def test_a_hint_names_the_entry_of_a_file_that_was_meant(tmp_path, name):
    (tmp_path / "agent.toml").write_text(f'{name} = "a"')
    assert "did you mean 'join'?" in refusal(*CHECK, "--config", tmp_path / "agent.toml")


def test_an_option_takes_a_list_but_a_table_of_tags_is_literal(agent_settings):
    found = agent_settings("--tag", "a=1,b=2", "--tag", "c=x, y", "--set", "helpers=1,quiet=1")
    assert found.config.tags == {"a": "1", "b": "2", "c": "x, y"}
    assert (found.config.helpers, found.config.quiet) == (1, 1)
    found = agent_settings("--tag", "run=make x=1", "--tag", "url=/?a=1,b=2")
    assert found.config.tags == {"run": "make x=1", "url": "/?a=1,b=2"}
    found = agent_settings(file='bind = "::1"\ntag = {a = "1,b=2"}')
    assert found.config.tags == {"a": "1,b=2"}


@pytest.mark.parametrize(
    ("value", "expected"), [("true", (True, None)), ("no", (False, None)), ("n", (True, "n"))]
)
def test_the_control_variable_is_a_boolean_or_a_path(agent_settings, monkeypatch, value, expected):
    monkeypatch.setenv("TRIO_GOSSIP_CONTROL", value)
    found = agent_settings()
    assert (found.is_controlled, found.control) == expected


def test_the_quotes_around_a_command_are_the_shells(agent_settings, monkeypatch, tmp_path):
    (tmp_path / "a b").symlink_to(sys.executable)
    monkeypatch.setenv("TRIO_GOSSIP_ON_EVENT", f"'{tmp_path}/a b'\r")
    monkeypatch.setenv("TRIO_GOSSIP_NAME", "a-{pid}")
    found = agent_settings()
    assert (found.on_event, found.config.name) == ([f"{tmp_path}/a b"], f"a-{os.getpid()}")


def test_a_variable_that_an_option_overrules_is_reported(agent_settings, monkeypatch, caplog):
    variables = {"CLUSTER": "staging", "NAME": "a", "SET": "helpers=1", "NO_CONTROL": "1"}
    for name, value in (variables | {"KEY": KEY.text, "CONFIG": "other.toml"}).items():
        monkeypatch.setenv(f"TRIO_GOSSIP_{name}", value)
    options = "--cluster shop --name a --set helpers=2 --control a.sock --keyring a.keys"
    assert agent_settings(*options.split()).control == "a.sock"
    named = [line.partition("TRIO_GOSSIP_")[2].split()[0] for line in caplog.messages]
    assert named == ["CONFIG", "CLUSTER", "SET", "KEY", "NO_CONTROL"]
    assert KEY.text[:20] not in caplog.text


def test_a_placeholder_is_refused_in_an_option_but_not_in_a_command(agent_settings, monkeypatch):
    assert "placeholder" in refusal(*CHECK, "--cluster", "${CLUSTER}")
    monkeypatch.setenv("TRIO_GOSSIP_ON_EVENT", "env a=${A} # b")
    assert agent_settings("--answer", "q=env a=$HOME").on_event == ["env", "a=${A}", "#", "b"]
