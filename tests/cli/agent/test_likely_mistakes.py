"""A likely mistake in the agent's options gets one warning, and the agent still starts."""

from types import SimpleNamespace

import pytest

from tests.cli.processes import ANY_PORT, refusal, run, run_to_end
from trio_gossip import open_member
from trio_gossip._bootstrap.options import values

BIND = 'bind = "127.0.0.1"\n'


@pytest.mark.parametrize("header", ["[tag]", " [ tag ]  # ours", '["tag"]', "[answer]"])
@pytest.mark.parametrize("name", ["keyring", "Keyring", "on-event", "tls_ca"])
def test_an_option_below_a_table_header_gets_a_warning(agent_settings, caplog, header, name):
    agent_settings(file=f'{BIND}{header}\nrole = "cat"\n\n{name} = "echo secret"')
    (warning,) = caplog.messages
    assert f"agent.toml:5: {name} is an entry of [" in warning
    assert "move it above the first table" in warning
    assert "secret" not in warning


def test_a_header_is_recognized_in_a_file_from_windows(tmp_path, caplog):
    file = tmp_path / "agent.toml"
    file.write_bytes('[tag]\r\nkeyring = "a"\r\n'.encode("utf-8-sig"))
    assert run("agent", "--bind", ANY_PORT, "--config", file, "--check-config").exit_code == 0
    (warning,) = caplog.messages
    assert ":2: keyring is an entry of [tag]" in warning


@pytest.mark.parametrize(
    "table", ['tag = { name = "a" }  # [tag]', 'tag.name = "a"', '[tag]\nrole = "keyring"']
)
def test_an_intended_tag_gets_no_warning(agent_settings, caplog, table):
    agent_settings(file=f"{BIND}{table}\n[set]\nfloor_silent = 6")
    assert not caplog.messages


@pytest.mark.sockets
async def test_a_program_warns_once_of_an_option_below_a_header(tmp_path, monkeypatch, caplog):
    file = tmp_path / "agent.toml"
    file.write_text('[tag]\nkeyring = "a"')
    monkeypatch.setenv("TRIO_GOSSIP_CONFIG", str(file))
    async with open_member("a", ANY_PORT, env=True) as cluster:
        assert cluster.local.tags == {"keyring": "a"}
    assert caplog.text.count("keyring is an entry of [tag]") == 1


@pytest.mark.long
def test_a_check_prints_each_warning_once_and_succeeds(tmp_path, monkeypatch):
    file = tmp_path / "agent.toml"
    file.write_text(f'{BIND}log-level = "error"\non-event = "cat > a"\n[tag]\nkeyring = "a"')
    monkeypatch.setenv("TRIO_GOSSIP_CONFIG", str(file))  # this file is read twice
    done = run_to_end("agent", "--check-config")
    assert (done.returncode, done.stdout) == (0, "the configuration is valid\n")
    misplaced, shell = done.stderr.splitlines()
    assert "keyring is an entry of [tag]" in misplaced
    assert "--on-event runs without a shell" in shell


@pytest.mark.parametrize(
    ("command", "operator"),
    [
        ("echo a && echo b | cat", "&&"),
        ("echo a; echo b", ";"),
        ("echo a|cat", "|"),
        ("cat >>log", ">>"),
        ("cat <in", "<"),
        ("echo '|' 2>&1 'b'", ">&"),
    ],
)
def test_a_shell_operator_gets_a_warning_per_handler(agent_settings, caplog, command, operator):
    agent_settings("--on-event", command, "--answer", f"q={command}")
    for source, warning in zip(["--on-event", "--answer q"], caplog.messages, strict=True):
        assert warning.startswith(f"{source} runs without a shell, so '{operator}' ")
        assert "sh -c" in warning


@pytest.mark.parametrize(
    "command", ["sh -c 'a && b'", "echo '&&'", r"echo \;", r'echo "a \" | b"', "echo --to='a>b'"]
)
def test_a_quoted_shell_operator_gets_no_warning(agent_settings, caplog, command):
    agent_settings("--on-event", command)
    assert not caplog.messages


def test_a_backslash_hides_no_shell_operator_on_windows(agent_settings, caplog, monkeypatch):
    monkeypatch.setattr(values, "sys", SimpleNamespace(platform="win32"))
    agent_settings("--on-event", r"echo C:\logs\>list")
    (warning,) = caplog.messages
    assert "without a shell, so '>' " in warning


def test_an_overridden_handler_gets_no_warning(agent_settings, caplog):
    agent_settings("--on-event", "cat", file=f'{BIND}on-event = "cat > a"')
    assert not caplog.messages


def test_only_the_last_of_several_event_handlers_must_be_valid(agent_settings, caplog):
    assert agent_settings("--on-event", "missing", "--on-event", "cat").on_event == ["cat"]
    (warning,) = caplog.messages
    assert warning.endswith("only the last is used; run all the commands from one script")
    error = refusal("agent", "--on-event", "cat", "--on-event", "missing")
    assert "'--on-event': missing: command not found" in error
