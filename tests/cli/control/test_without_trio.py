"""Commands that only use the control socket do not import trio, which is slow to load."""

from __future__ import annotations

import json

import pytest
import trio

from tests.cli.processes import agent, run, run_python
from trio_gossip.cli.commands import commands

SCRIPT = """
import json, sys
sys.modules["trio"] = None
from click.testing import CliRunner
from trio_gossip.cli.commands import commands

for words in json.loads(sys.argv[1]):
    result = CliRunner().invoke(commands, words, catch_exceptions=False)
    print(json.dumps([result.exit_code, result.stderr]))
"""


def control_commands(group):
    """Yield the full name of every command that has ``--control``."""
    for name, command in getattr(group, "commands", {}).items():
        if any("--control" in each.opts for each in command.params):
            yield name
        yield from (f"{name} {each}" for each in control_commands(command))


@pytest.mark.long
async def test_every_control_command_runs_without_trio(tmp_path, socket_folder):
    control = str(socket_folder / "socket")
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(run("keygen").stdout)
    # These never end while the member runs, so they run after it has stopped.
    endless = ["monitor", "subscribe", "shared watch", "state watch"]
    names = [*sorted({*control_commands(commands)} - {"agent", "leave", *endless}), "leave"]
    assert {"members", "keys install"} < {*names}

    async def run_all(names):
        lines = [[*name.split(), *arguments.get(name, ()), "--control", control] for name in names]
        done = await trio.to_thread.run_sync(run_python, SCRIPT, json.dumps(lines))
        assert done.returncode == 0, done.stderr
        return dict(zip(names, map(json.loads, done.stdout.splitlines()), strict=True))

    async with agent("a", "--control", control) as (member, address):
        arguments = {
            **{name: ["x"] for name in ("broadcast", "forget", "owners", "subscribe")},
            **{name: ["a", "x"] for name in ("ask", "publish", "shared set", "state set")},
            **{
                f"{name} {verb}": ["a"]
                for name in ("shared", "state")
                for verb in ("get", "delete")
            },
            **{f"keys {name}": ["01234567"] for name in ("use", "remove")},
            "keys install": [str(key)],
            "join": [address],
        }
        results = await run_all(names)
        # Exit code 2 would mean that the request did not reach the member.
        assert not {name: error for name, (code, error) in results.items() if code == 2}
        assert await member.end() == 0
    for _, error in (await run_all(endless)).values():
        assert "no such socket" in error
