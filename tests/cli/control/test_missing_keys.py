"""What the commands and the live page say of a member that has not had its cluster's keys."""

import asyncio
import urllib.request
from urllib.error import HTTPError

import pytest

from tests.cli.processes import run, run_to_end
from trio_gossip import PeerUnreachableError, open_member, start_member
from trio_gossip._control.page_token import PageToken

pytestmark = [pytest.mark.long, pytest.mark.sockets]

WITHOUT_QUORUM = {"bind": "127.0.0.1:0", "quorum": ["127.0.0.2"], "start_timeout": 0}
REFUSAL = "this member has not had the cluster's keys yet"


@pytest.fixture
def member(socket_folder, monkeypatch, caplog):
    caplog.set_level("INFO")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(socket_folder))
    with start_member("a", control=True, http="127.0.0.1:0", **WITHOUT_QUORUM) as a:
        a.state.set("role", b"web")
        a.shared.set("flag", b"on")
        a.expiring("map", ttl=3600).set("flag", b"on")
        yield a


@pytest.mark.parametrize(
    ("words", "code"),
    [("shared get flag", 3), ("shared list", 1), ("shared watch", 1), ("expiring map", 1)],
)
def test_a_command_that_reads_the_keys_fails_with_the_cause(member, words, code):
    done = run_to_end(*words.split())
    assert (done.returncode, done.stdout) == (code, "")
    assert f"{REFUSAL}: this member has no quorum" in done.stderr


def test_another_failure_of_get_does_not_pass_for_missing_keys(socket_folder):
    control = str(socket_folder / "a.sock")
    with start_member("a", bind="127.0.0.1:0", control=control, wire="memberlist", plain=True):
        result = run("shared", "get", "flag", "--control", control)
    assert (result.exit_code, "wire" in result.stderr) == (1, True)


def test_delete_does_not_say_that_an_unknown_key_was_not_set(member):
    assert run("shared", "delete", "unknown").exit_code == 0
    assert run("state", "delete", "unknown").exit_code == 1


def test_the_other_commands_work(member):
    assert run("state", "get", "role").stdout.strip() == "web"
    assert "map" in run("expiring").stdout
    with member.shared.changes("late") as changes:
        run("shared", "set", "late", "1")
        assert next(changes).value == b"1"


def test_of_the_routes_of_the_live_page_only_the_shared_keys_are_unavailable(member, caplog):
    (line,) = [
        each.getMessage() for each in caplog.get_records("setup") if "page is at" in each.msg
    ]
    page = line.partition("page is at ")[2].split()[0].partition("?")[0]
    headers = {"Authorization": f"Bearer {PageToken.load().text}"}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def fetch(path):
        return opener.open(urllib.request.Request(page + path, headers=headers))

    for path in ("", "members", "state", "jobs", "metrics"):
        with fetch(path) as response:
            assert response.status == 200
    with fetch("stream") as stream:  # from which the page takes its keys
        assert any(b'"flag"' in line for line in stream)
    with pytest.raises(HTTPError) as failure:
        fetch("shared")
    with failure.value as response:
        assert (response.code, REFUSAL in response.read().decode()) == (503, True)


def assert_refuses(member):
    revoked = member.expiring("revoked", ttl=60)
    for read in (
        member.shared.get,
        member.shared.items,
        revoked.get,
        revoked.items,
        revoked.time_left,
    ):
        with pytest.raises(PeerUnreachableError, match=REFUSAL):
            read("flag")


def test_threads_and_asyncio_get_the_same_error(member):
    async def main():
        async with open_member("b", control=False, **WITHOUT_QUORUM) as b:
            assert_refuses(b)

    assert_refuses(member)
    asyncio.run(main())
