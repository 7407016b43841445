"""What each option that takes a value does when it is repeated.

click silently keeps the last value, which is wrong where a user means both. So a new option needs
a row here. A row has the option and two valid values.
"""

from __future__ import annotations

from collections.abc import Iterator

import click
import pytest

from trio_gossip.cli.commands import commands

LAST_APPLIES = {
    "--log-level": "info error",
    "--control": "a b",  # of every command
    "agent --advertise": "127.0.0.1 127.0.0.2",
    "agent --bind": "127.0.0.1 127.0.0.2",
    "agent --cluster": "a b",
    "agent --detector": "evidence memberlist",
    "agent --expiring-bytes-max": "5000 6000",
    "agent --expiring-records-max": "5000 6000",
    "agent --http": "127.0.0.1:1 127.0.0.1:2",
    "agent --label": "a b",
    "agent --log-level": "info error",
    "agent --meta": "a b",
    "agent --name": "a b",
    "agent --packet-limit": "1200 1300",
    "agent --profile": "wan local",
    "agent --snapshot": "a b",
    "agent --store": "a b",
    "agent --user-versions": "1,2,1 1,2,2",
    "agent --wire": "serf memberlist",
    "ask --timeout": "1 2",
    "broadcast --event": "a b",
    "demo --nodes": "4 5",
    "demo --profile": "wan local",
    "keygen --bits": "128 192",
    "keygen --out": "a b",
    "members --group": "a b",
    "owners --count": "2 3",
    "shared get --member": "a b",
    "simulate --html": "a b",
    "simulate --kill": "1 2",
    "simulate --loss": "0.1 0.2",
    "simulate --nodes": "4 5",
    "simulate --profile": "wan local",
    "simulate --replay": "a b",
    "simulate --seconds": "50 60",
    "simulate --seed": "1 2",
    "simulate --trace": "a b",
    "state get --member": "a b",
    "token --link": "a b",
}
"""Options that are repeated in order to override a value, such as that of a wrapper script."""

LAST_APPLIES_WITH_A_WARNING = {
    "agent --config": "a b",
    "agent --keyring": "a b",
    "agent --on-event": "cat echo",
    "agent --tls-ca": "a b",
    "agent --tls-cert": "a b",
    "agent --tls-key": "a b",
}
"""Options that are repeated in the hope of adding a value."""

ALL_REACH_THE_COMMAND = {
    "agent --answer": "a=cat b=cat",
    "agent --join": "127.0.0.1 127.0.0.2",
    "agent --quorum": "127.0.0.1 127.0.0.2",
    "agent --set": "floor_silent=6 helpers=2",
    "agent --tag": "a=1 b=2",
    "ask --tag": "a=1 b=2",
    "jobs --tag": "a=1 b=2",
    "members --tag": "a=1 b=2",
    "owners --tag": "a=1 b=2",
    "tags --remove": "a b",
}


def options_of(command: click.Command, *path: str) -> Iterator[tuple[str, click.Option]]:
    """Yield each option with a value, including those of subcommands, with the name of its row."""
    for param in command.params:
        if isinstance(param, click.Option) and not param.is_flag:
            name = param.opts[0]
            row = name if name == "--control" else " ".join([*path, name])
            yield row, param
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            yield from options_of(subcommand, *path, name)


def for_each_option(rows: dict[str, str]) -> pytest.MarkDecorator:
    cases = [
        pytest.param(option, *rows[row].split(), id=row)
        for row, option in options_of(commands)
        if row in rows
    ]
    return pytest.mark.parametrize(("option", "first", "last"), cases)


@pytest.fixture
def parse(monkeypatch, tmp_path):
    """Provide a function that returns what a command receives for the values of one option."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("trio_gossip.cli.control.options.find", lambda given, *_: given)

    def received(option, *values):
        words = [f"{option.opts[0]}={value}" for value in values]
        with click.Command("test", params=[option]).make_context("test", words) as context:
            return context.params[option.name]

    return received


def test_every_option_with_a_value_has_one_row():
    rows = [*LAST_APPLIES, *LAST_APPLIES_WITH_A_WARNING, *ALL_REACH_THE_COMMAND]
    assert sorted(rows) == sorted({row for row, _ in options_of(commands)})


@for_each_option(LAST_APPLIES)
def test_the_last_value_applies(parse, caplog, option, first, last):
    assert parse(option, first, last) == parse(option, last) != parse(option, first)
    assert not caplog.messages


@for_each_option(LAST_APPLIES_WITH_A_WARNING)
def test_the_last_value_applies_with_one_warning(parse, caplog, option, first, last):
    assert parse(option, last, last) == parse(option, last) != parse(option, first)
    assert not caplog.messages
    assert parse(option, first, first, last) == parse(option, last)
    (warning,) = caplog.messages
    assert warning.startswith(f"{option.opts[0]} is given more than once")


@for_each_option(ALL_REACH_THE_COMMAND)
def test_all_values_reach_the_command(parse, option, first, last):
    assert list(parse(option, first, last)) == [*parse(option, first), *parse(option, last)]
