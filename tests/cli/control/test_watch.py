"""``state watch`` and ``shared watch`` follow the changes, also across a lost connection."""

import json
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.cli.control.control_helpers import send_request, serving, wait_until
from tests.cli.processes import command, running
from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip._control import server
from trio_gossip._control.server import RequestError
from trio_gossip._control.watching import Watchers
from trio_gossip._control.wire import rows_of, tree_from
from trio_gossip.cli.control import watching
from trio_gossip.services._state.records import Scope

pytestmark = [pytest.mark.sockets, pytest.mark.long]

member = partial(open_member, bind="127.0.0.1:0", profile="local", leave_linger=0.0)


@pytest.fixture
def path(socket_folder, monkeypatch):
    monkeypatch.setattr(watching, "WATCH_SECONDS", 0)
    return socket_folder / "a.sock"


@asynccontextmanager
async def streamed(cluster, prefix=""):
    """Yield a channel with each batch of rows for a command, which waits until it is read."""
    sender, batches = trio.open_memory_channel(0)

    async def send_row(*rows):
        await sender.send(list(rows))

    async with trio.open_nursery() as nursery:
        watchers = Watchers(driver_of(cluster).features)
        nursery.start_soon(watchers.serve, Scope.SHARED, prefix, send_row)
        with trio.fail_after(60):
            yield batches
        nursery.cancel_scope.cancel()


async def test_a_slow_command_gets_only_the_newest_value_of_each_of_its_keys():
    async with member("a", control=False) as a:
        a.shared.set("k/old", b"0")
        async with streamed(a, "k/") as batches:
            await wait_all_tasks_blocked()
            for number in range(100):
                a.shared.set("k/hot", b"%d" % number)
                a.shared.set(f"k/{number}", b"brief")
                a.shared.delete(f"k/{number}")
            a.shared.set("other", b"1")
            a.shared.delete("k/old")
            assert await batches.receive() == [("a", "k/old", b"0"), ()]
            assert await batches.receive() == [("a", "k/hot", b"99"), ("a", "k/old", None)]
        assert len(driver_of(a).features.state_changes) == 0


async def test_an_idle_command_gets_keepalives(monkeypatch):
    monkeypatch.setattr("trio_gossip._control.server.KEEPALIVE_SECONDS", 0.01)
    async with member("a", control=False) as a, streamed(a) as batches:
        assert [await batches.receive() for _ in range(3)] == [[()]] * 3


async def test_a_member_without_the_keys_refuses_to_stream_them(path):
    async with member("a", control=path, quorum=["127.0.0.2"], start_timeout=0):
        response = await send_request(path, "shared", "watch", "")
        done = await command("shared", "watch", "--control", path)
    assert "has not had the cluster's keys" in response.error
    assert (done.exit_code, done.stdout, response.rows) == (1, "", ())


@pytest.mark.parametrize("has_room", [True, False])
async def test_a_new_writer_of_the_same_value_is_printed(path, monkeypatch, has_room):
    if not has_room:
        monkeypatch.setattr("trio_gossip._control.watching.WATCHERS_MAX", 0)
    async with (
        member("a", control=path) as a,
        member("b", control=False, join=[a.local.address]) as b,
        running("shared", "watch", "--control", str(path)) as watch,
    ):
        b.shared.set("k", b"1")
        assert await watch.line() == "b k = 1"
        assert len(driver_of(a).features.state_changes) == (1 if has_room else 0)
        with a.shared.changes() as changes:
            await anext(changes)
            a.shared.set("k", b"1")
            assert await watch.line() == "a k = 1"
            a.shared.set("k", b"1")
            a.shared.set("end", b"")
            assert (await anext(changes)).key == "end"  # a program sees only changes of the value
        assert (await watch.line()).startswith("a end =")
        b.shared.delete("k")
        assert await watch.line() == "a k was removed"


async def test_after_a_restart_only_the_differences_are_printed(path):
    async with member("b", control=False) as b, trio.open_nursery() as nursery:
        for key in ("changed", "gone", "same"):
            b.shared.set(key, b"1")
        stop = trio.Event()

        async def first_life(task_status):
            async with member("a", control=path, join=[b.local.address]):
                task_status.started()
                await stop.wait()

        await nursery.start(first_life)
        async with running("shared", "watch", "--control", str(path)) as watch:
            await watch.line_with("same")
            stop.set()
            await watch.error_line(b"trying again")
            await wait_until(lambda: not nursery.child_tasks)
            b.shared.set("changed", b"2")
            b.shared.delete("gone")
            async with member("a", control=path, join=[b.local.address]):
                assert await watch.line() == "b changed = 2"
                assert await watch.line() == "b gone was removed"
                b.shared.set("later", b"3")
                assert await watch.line() == "b later = 3"


async def test_a_command_that_was_cut_off_for_not_reading_catches_up(path, monkeypatch):
    async def timeouts():
        return tree_from((await send_request(path, "info")).rows)["control"]["control_timed_out"]

    async with (
        member("a", control=path) as a,
        running("shared", "watch", "--json", "--control", str(path)) as watch,
    ):
        a.shared.set("gone", b"1")
        await watch.line()
        with monkeypatch.context() as patch, trio.fail_after(60):
            patch.setattr(server, "RESPONSE_SECONDS", 0.5)
            for number in range(50):  # more than the pipe and the socket hold
                a.shared.set(f"k{number:02}", b"x" * 60_000)
            while not await timeouts():
                pass
        a.shared.delete("gone")
        printed = [json.loads(await watch.line()) for _ in range(51)]
    assert [item["key"] for item in printed] == [*(f"k{n:02}" for n in range(50)), "gone"]
    assert printed[-1]["value"] is None


@pytest.mark.parametrize(("plane", "removed"), [("shared", "b"), ("state", "ab")])
async def test_only_real_removals_are_printed_until_the_wait_ends(
    path, monkeypatch, plane, removed
):
    connections = [[("a", "k", b"old"), ()], [("b", "k", b"\xff"), (), ()], [()]]

    async def respond(request, _):
        if request == "info":
            return rows_of({"is_ready": True})
        if not connections:
            raise RequestError("the end")
        return connections.pop(0)

    monkeypatch.setattr(watching, "RESTART_SECONDS", 0)
    async with serving(path, respond):
        done = await command(plane, "watch", "--json", "--control", path)
    _, binary, *removals = map(json.loads, done.stdout.splitlines())
    assert binary["value_base64"] == "/w=="
    assert removals == [{"key": "k", "owner": owner, "value": None} for owner in removed]
    assert (done.exit_code, "the end" in done.stderr) == (1, True)


@pytest.mark.parametrize(
    "info",
    [
        {"is_ready": False, "cause": "the reason"},
        {"is_ready": True, "trouble": {"kind": "alone", "text": "the reason"}},
    ],
)
async def test_the_command_fails_if_a_restarted_member_does_not_get_its_keys(
    path, monkeypatch, info
):
    connections = [[("b", "k", b"1"), ()], [()]]

    async def respond(request, _):
        if request == "info":
            return rows_of(info)
        if not connections:
            raise RequestError("the end")
        return connections.pop(0)

    monkeypatch.setattr(watching, "RESTART_SECONDS", 0)
    async with serving(path, respond):
        done = await command("state", "watch", "--control", path)
    assert (done.exit_code, done.stdout) == (1, "b k = 1\n")
    assert "the reason" in done.stderr.splitlines()[-1]


async def test_keys_that_a_restarted_member_has_yet_to_fetch_are_not_printed_as_removed(path):
    readiness = [True, False, False, True]
    requests = []

    async def respond(request, _):
        if request == "info":
            return rows_of({"is_ready": readiness.pop(0), "cause": "it lacks keys"})
        requests.append(request)
        if len(requests) == 1:
            return [("b", "k", b"1"), ()]
        if len(requests) <= 3:  # the attempts to stream and to poll
            raise RequestError("stopping")
        return [()] if readiness else [("b", "k", b"2"), ()]

    async with serving(path, respond):
        items = watching.follow_items(str(path), "state", "", as_json=False)
        values = [(await trio.to_thread.run_sync(next, items))["value"] for _ in range(2)]
        items.close()
    assert values == [b"1", b"2"]
