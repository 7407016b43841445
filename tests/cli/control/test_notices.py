"""What commands tell a person on standard error: the cluster, and that ``*`` is no wildcard."""

import os
import subprocess
import sys
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from tests.cli.control.control_helpers import serving
from tests.cli.processes import command, refusal, run_to_end, running
from trio_gossip import open_member
from trio_gossip._control.wire import rows_of

pytestmark = pytest.mark.sockets

ANNOUNCING = (
    *("members", "forget b", "join {address}", "leave", "reload", "tags a=1", "tags --remove a"),
    *("state set a 1", "state delete a", "shared set a 1", "shared delete a", "shared restore"),
    *("broadcast a", "publish a b", "ask b c", "jobs run a", "jobs forget a"),
    *("keys use 0123abcd", "keys remove 0123abcd"),
)
SILENT = (
    *("members --json", "shared set a 1 --json", "shared get a", "shared restore --list"),
    *("tags", "jobs", "keys list"),
)


@pytest.fixture
def path(socket_folder):
    return str(socket_folder / "socket")


@pytest.fixture
def terminal(monkeypatch):
    """Let the commands take standard error for a terminal, although click's runner replaces it."""
    stderr = SimpleNamespace(isatty=lambda: True)
    monkeypatch.setattr(
        "trio_gossip.cli.control.output.sys", SimpleNamespace(**vars(sys) | {"stderr": stderr})
    )


def program(path, cluster="shop"):
    return open_member("web", "127.0.0.1:0", cluster=cluster, control=path, leave_linger=0.0)


@pytest.mark.long
@pytest.mark.parametrize("words", [*ANNOUNCING, *SILENT])
async def test_members_and_changing_commands_name_the_cluster(words, path, terminal):
    async with program(path) as web:
        address = web.local.address
        done = await command(*words.format(address=address).split(), "--control", path)
    line = f"cluster 'shop', through web at {address} (process {os.getpid()})\n"
    assert done.stderr.count(line) == (words in ANNOUNCING)
    assert "shop" not in done.stdout


@pytest.mark.long
async def test_a_script_is_told_nothing(path):
    async with program(path):
        done = await command("shared", "set", "a", "1", "--control", path)
    assert (done.exit_code, done.stdout, done.stderr) == (0, "", "")


async def test_the_notice_escapes_the_name_of_a_member(path, terminal):
    info = {"cluster": "", "member": {"name": "\x1b[2J"}}

    async def respond(request, _):
        return rows_of(info) if request == "info" else [(True,)]

    async with serving(path, respond):
        done = await command("broadcast", "a", "--control", path)
    assert done.exit_code == 0
    assert done.stderr.startswith(r"unnamed cluster, through \x1b[2J")


def test_a_missing_member_is_one_error_on_a_terminal_too(path, terminal):
    assert "no such socket" in refusal("members", "--control", path)


@pytest.mark.long
async def test_a_real_terminal_gets_the_line_and_the_pipe_does_not(path):
    shown, terminal = os.openpty()
    piped = partial(run_to_end, capture_output=False, stdout=subprocess.PIPE, stderr=terminal)
    async with program(path, ""):
        done = await trio.to_thread.run_sync(piped, "members", "--control", path)
    os.write(terminal, b"end")  # so that the read cannot block
    text = os.read(shown, 1000)
    os.close(shown)
    os.close(terminal)
    assert text.startswith(b"unnamed cluster, through web at ")
    assert os.fsdecode(done.stdout).startswith("name ")


@pytest.mark.long
@pytest.mark.parametrize("words", ["state list", "shared list", "jobs"])
async def test_a_prefix_that_ends_in_a_star_gets_a_warning(words, path):
    async with program(path):
        plain = await command(*words.split(), "a", "--control", path)
        starred = await command(*words.split(), "a*", "--control", path)
    assert (starred.exit_code, starred.stdout, plain.stderr) == (0, plain.stdout, "")
    assert starred.stderr.count("'a*' is not a wildcard") == 1


@pytest.mark.long
@pytest.mark.parametrize("words", ["subscribe", "shared watch"])
async def test_commands_that_keep_running_warn_about_a_star(words, path):
    async with program(path), running(*words.split(), "a*", "--control", path) as process:
        await process.error_line(b"'a*' is not a wildcard")


@pytest.mark.long
@pytest.mark.parametrize("plane", ["state", "shared"])
async def test_a_whole_key_may_end_in_a_star(plane, path, caplog):
    async with program(path):
        for key in ("a", "a*"):
            await command(plane, "set", key, key, "--control", path)
        assert (await command(plane, "get", "a*", "--control", path)).output == "a*\n"
    assert "wildcard" not in caplog.text
