"""Agent options from configuration files, in various encodings, and from the environment."""

import json
import logging

import attrs
import pytest

from tests.cli.processes import run, running
from trio_gossip import Config
from trio_gossip._bootstrap.options.table import OPTIONS

GOOD = """
# für Köln
bind = "127.0.0.1:7999"
name = "a"
join = ["127.0.0.1:1", "127.0.0.1:2"]
tag = {role = "worker", zone = "a=b"}
answer = {load = "cat /proc/loadavg", echo = "cat"}
packet_limit = 1200
leave-at-eof = true
"""


@pytest.fixture
def check_config(tmp_path):
    """Provide a function that checks a configuration file and returns the output and exit code."""

    def check(text, *options, encoding="utf-8"):
        file = tmp_path / "agent.toml"
        file.write_bytes(text.encode(encoding))
        result = run("agent", "--config", file, "--check-config", *options)
        output = result.stdout + result.stderr
        return output.replace(str(file), "FILE"), result.exit_code

    return check


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_config_file_may_have_a_byte_order_mark_and_crlf(check_config, encoding, end):
    assert check_config(GOOD.replace("\n", end), encoding=encoding) == (
        "the configuration is valid\n",
        0,
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('\nbnd = "x"', "FILE:2: unknown option 'bnd'; did you mean 'bind'?"),
        ('name = ["a"]', "FILE:1: name must be a string, not ['a']"),
        ("bind = 1.5", "FILE:1: bind must be a string, not 1.5"),
        ("bind = [5]", "FILE:1: bind must be a string, not [5]"),
        ("bind = 7946", "FILE:1: bind: "),
        ("join = [5, 'a b']", "FILE:1: join: "),
        ('bind = "::1"\non-event = "missing x"', "FILE:2: on-event: missing: command not found"),
        ('answer = {a = "missing"}', "FILE:1: answer: missing: command not found"),
        ('answer = "uptime"', "FILE:1: answer: 'uptime' must be QUESTION=COMMAND"),
        ('bind = "::1"\nhttp = "0.0.0.0:1"', "reachable from other hosts"),
        ('leave-at-eof = "yes"', "FILE:1: leave-at-eof must be true or false, not 'yes'"),
        ('name = "a"\n\npacket-limit = 5', "FILE:3: packet-limit: 5 is not in the range"),
        ('name = "a\nbind = "b"', "FILE:1: illegal character"),
        ('name = "a"\nname = "b"', "FILE:2: "),
        ("floor_silent = 6", "FILE:1: floor_silent is a setting: put it in the [set] table"),
        (
            "\n[set]\nflor_silent = 6",
            "FILE:3: set: unknown setting 'flor_silent'; did you mean 'floor_",
        ),
        ("set = {helpers = 2.5}", "helpers must be an integer, not '2.5'"),
        ("set = {floor_silent = '6,5'}", "floor_silent must be a number, such as 2.5, not '6,5'"),
        ("set = {cold_interval = '200ms'}", "not '200ms'; times are in seconds"),
        ("set = {helpers = 'many'}", "not 'many'\n"),
        ("set = {TCPTimeout = 5}", "did you mean 'stream_timeout'?"),
        ("tcp-timeout = 5", "put it in the [set] table"),
        ("set = {summaries = 'perhaps'}", "summaries must be true or false"),
        ("set = {wire = 'serf'}", "wire has its own option: use --wire"),
        ("[set]\nexpiring_records_max = 5000", "put expiring-records-max at the top of this file"),
        ("set = {admit = 'x'}", "admit is a function"),
        ("set = 'quiet'", "'quiet' must be NAME=VALUE"),
        ("bind = '::1'\nset = {floor_silent = nan}", "floor_silent"),
        ("log-level = 'loud'", "FILE:1: log-level: "),
        ('config = "other.toml"', "FILE:1: config cannot be set in a file: use --config"),
    ],
)
def test_a_config_error_is_reported_with_its_line_number(check_config, text, expected):
    output, code = check_config(text)
    assert (code, output.count("\n")) == (2, 1)
    assert expected in output


def test_a_check_warns_of_a_setting_without_effect_and_succeeds(check_config, caplog):
    _, code = check_config(GOOD, "--set", "suspicion_mult=6,floor_silent=6")
    assert code == 0
    (warning,) = caplog.messages
    assert warning.startswith("suspicion_mult=6 has no effect")


def test_all_errors_in_a_config_file_are_reported(check_config):
    output, code = check_config('bnd = "x"\njoin = "::1:2:"\n')
    assert code == 2
    assert ["FILE:1" in line or "FILE:2" in line for line in output.splitlines()] == [True, True]


@pytest.mark.parametrize("encoding", ["latin-1", "utf-16"])
def test_a_config_file_that_is_not_utf_8_gets_one_line_with_the_cure(check_config, encoding):
    output, status = check_config(GOOD, encoding=encoding)
    (line,) = output.splitlines()
    assert "FILE: not UTF-8; save the file as UTF-8 (in Windows PowerShell, with" in line
    assert status != 0


@pytest.mark.usefixtures("shared_key")
def test_options_override_the_environment_which_overrides_the_file(agent_settings, monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_NAME", "environment")
    monkeypatch.setenv("TRIO_GOSSIP_BIND", "overridden, so never parsed")
    monkeypatch.setenv("TRIO_GOSSIP_JOIN", "10.0.0.1 , 10.0.0.2")
    monkeypatch.setenv("TRIO_GOSSIP_ANSWER", "a=echo 1\r\n\nb=cat\n")
    text = 'name = "file"\nbind = "127.0.0.1:1"\nprofile = "wan"\n'
    found = agent_settings("--bind", "127.0.0.1:2", file=text)
    assert (found.config.name, found.bind.port, found.profile) == ("environment", 2, "wan")
    assert found.seeds == ("10.0.0.1", "10.0.0.2")
    assert found.answers == {"a": ["echo", "1"], "b": ["cat"]}


@pytest.mark.long
@pytest.mark.sockets
async def test_on_event_passes_the_event_to_a_command_and_logs_its_exit_code(tmp_path):
    received = tmp_path / "heard"
    handler = tmp_path / "handler"
    handler.write_text(f"#!/bin/sh\ncat >> {received}\necho noise\nexit 3\n")
    handler.chmod(0o700)
    options = ["--bind", "127.0.0.1:0", "--name", "a", "--json", "--on-event", f"'{handler}' x"]
    async with running("agent", "--no-control", "--leave-at-eof", *options) as agent:
        await agent.event("started")
        await agent.process.stdin.aclose()
        assert await agent.end() == 0
        assert {each["event"] for each in await agent.rest()} == {"member_left", "left"}
    assert [json.loads(line)["event"] for line in received.read_text().splitlines()] == [
        "member_left"
    ]
    assert b"exited with code 3 (member_left)" in agent.errors


@pytest.fixture
def started(tmp_path, monkeypatch):
    """Provide a function that returns the settings and log level that an agent would use."""
    found, root = [], logging.getLogger()
    before = root.level

    async def run_agent(settings):
        found.append((settings.config, logging.getLevelName(root.level)))

    def start(text, *options, before=()):
        (tmp_path / "agent.toml").write_text(f'bind = "::1"\n{text}')
        root.setLevel(logging.WARNING)
        result = run(*before, "agent", "--config", tmp_path / "agent.toml", *options)
        assert result.exit_code == 0, result.output
        return found.pop()

    monkeypatch.setattr("trio_gossip.cli.agent.agent.run_agent", run_agent)
    yield start
    root.setLevel(before)


def test_settings_of_the_file_are_overridden_one_by_one(started, monkeypatch):
    text = "[set]\nfloor_silent = 6\nQuiet = 1.5\nhelpers = 2\nsummaries = false"
    monkeypatch.setenv("TRIO_GOSSIP_SET", "helpers=4 quiet=0.5")
    config, _ = started(text, "--set", "helpers=5", "--profile", "safe")
    assert (config.floor_silent, config.quiet, config.helpers) == (6.0, 0.5, 5)
    assert (config.summaries, config.floor_stalled) == (False, 20.0)


def test_every_plain_config_field_can_be_set_in_the_set_table(started):
    wanted = Config(name="a", allowed_networks=("10.0.0.0/8", "::1/128"), seed=7, exchange="pull")
    values = attrs.asdict(wanted, recurse=False)
    others = ("admit", "stream_ping_filter", *(each.key for each in OPTIONS))
    plain = [name for name in values if name not in others]
    lines = [
        f"{name} = {json.dumps('none' if values[name] is None else values[name])}" for name in plain
    ]
    assert started("[set]\n" + "\n".join(lines), "--name", "a")[0] == wanted


@pytest.mark.long
def test_the_command_line_overrides_the_log_level_of_the_file(started):
    assert started('log-level = "INFO"')[1] == "INFO"
    assert started('log-level = "info"', "--log-level", "error")[1] == "ERROR"
    assert started('log-level = "info"', before=("--log-level", "warning"))[1] == "WARNING"


def test_each_error_in_a_table_is_reported_with_its_own_line_number(check_config):
    output, _ = check_config("[set]\nquiet = 1\nhelpers = 'x'\n\nnothing = 1")
    assert [line.split(": ")[1] for line in output.splitlines()] == ["FILE:3", "FILE:5"]
