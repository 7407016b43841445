"""Python members take part in Alertmanager's gossip and in Serf's queries."""

from __future__ import annotations

import json
import time
import urllib.request
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest
import trio

from tests.peers.programs import (
    PATIENCE,
    PORT,
    Alertmanager,
    _running,
    needs_alertmanager,
    needs_serf,
    new_host,
    serf,
    until,
)
from tests.services.serf.pattern_cases import CASES, INVALID, TAGS
from trio_gossip import Config, open_member

pytestmark = pytest.mark.peers

ROUNDS = 15


def call(peer, path, body=None):
    """Call an Alertmanager's API and return the decoded response."""
    data = None if body is None else json.dumps(body).encode()
    url = f"http://{peer.host}:19093/api/v2/{path}"
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        return json.loads(response.read() or "null")


async def post(peer, path, body):
    return await trio.to_thread.run_sync(call, peer, path, body)


async def silence(peer, comment):
    """Create a silence and return its id."""
    start, end = (time.strftime("%FT%TZ", time.gmtime(time.time() + later)) for later in (0, 3600))
    matchers = [{"name": "alertname", "value": "silenced", "isRegex": False}]
    body = {"matchers": matchers, "startsAt": start, "endsAt": end, "createdBy": "test"}
    return (await post(peer, "silences", body | {"comment": comment}))["silenceID"]


def has_silence(peer, number):
    return any(each["id"] == number for each in call(peer, "silences"))


@asynccontextmanager
async def paging_alertmanager(folder, pager, name, *more):
    """Run an Alertmanager that pages immediately and does not rely on periodic push/pull."""
    host = new_host()
    settings = folder / f"{name}.yml"
    settings.write_text(
        "route: {receiver: pager, group_by: [alertname], group_wait: 0s}\n"
        f"receivers: [{{name: pager, webhook_configs: [{{url: 'http://{pager}/'}}]}}]\n"
    )
    command = [
        "prometheus-alertmanager",
        f"--config.file={settings}",
        f"--storage.path={folder / name}",
        f"--web.listen-address={host}:19093",
        f"--cluster.listen-address={host}:{PORT}",
        f"--cluster.advertise-address={host}:{PORT}",
        "--cluster.pushpull-interval=1000h",
        "--cluster.peer-timeout=5s",
        "--cluster.settle-timeout=1s",
        *more,
    ]
    async with _running(Alertmanager, name, host, folder, command) as peer:
        await until(peer.peers)
        yield peer


def python_member(name, seed, wire="memberlist", **more):
    config = Config.lan(name=name, wire=wire)
    return open_member(name, f"{new_host()}:{PORT}", join=[seed.address], config=config, **more)


async def receive_page(pages, stream):
    """Serve one webhook request, and record the name of its alert."""
    request = b""
    async for data in stream:
        request += data
        try:
            page = json.loads(request.partition(b"\r\n\r\n")[2])
        except ValueError:
            continue
        pages.append(page["groupLabels"]["alertname"])
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        return


@needs_alertmanager
@pytest.mark.parametrize("count", [4, 8])
async def test_python_members_lose_no_silence_and_duplicate_no_page(tmp_path, count):
    pages = []
    pager = new_host()
    async with trio.open_nursery() as nursery, AsyncExitStack() as stack:
        await nursery.start(
            partial(trio.serve_tcp, partial(receive_page, pages), 19094, host=pager)
        )
        start = partial(paging_alertmanager, tmp_path, f"{pager}:19094")
        one = await stack.enter_async_context(start("a1"))
        two = await stack.enter_async_context(start("a2", f"--cluster.peer={one.address}"))
        members = [
            await stack.enter_async_context(python_member(f"py-{number}", one))
            for number in range(count)
        ]
        await until(lambda: len(one.peers()) == len(two.peers()) == count + 2)
        for peer in (one, two):
            await until(lambda peer=peer: call(peer, "status")["cluster"]["status"] == "ready")

        names = [f"alert-{number}" for number in range(ROUNDS)]
        for name in names:  # one at a time: messages that share a packet would share its fate
            await until(partial(has_silence, two, await silence(one, name)))
            for peer in (one, two):
                await post(peer, "alerts", [{"labels": {"alertname": name}}])
            await until(partial(pages.count, name))
        # An oversized silence goes to every member by stream, and needs no relay.
        await until(partial(has_silence, two, await silence(one, "x" * 2000)))
        # Give each peer an alert of its own, which it pages only after handling all earlier alerts.
        for peer in (one, two):
            await post(peer, "alerts", [{"labels": {"alertname": peer.name}}])
        await until(lambda: {"a1", "a2"} <= set(pages))
        assert sorted(pages) == sorted([*names, "a1", "a2"])

        # Go members parse the framing that marks a datagram as direct. The payload is not protobuf.
        target = next(each for each in members[0].members() if each.address.host == one.host)
        members[0].send(target.name, b"\xff")
        await until(lambda: "decode broadcast" in one.log)
        assert "decode broadcast" not in two.log
        await stack.aclose()
        nursery.cancel_scope.cancel()


@needs_alertmanager
async def test_a_member_joins_an_alertmanager_with_much_state(tmp_path):
    async with paging_alertmanager(tmp_path, f"{new_host()}:19094", "a1") as one:
        for number in range(10):
            await silence(one, " ".join(str(each * (number + 7919)) for each in range(40_000)))
        async with python_member("py", one) as member:
            assert len(member.members()) == 2
            await until(lambda: "py" in one.peers())
            assert [line for line in one.complaints() if "memberlist" in line] == []


@needs_serf
async def test_tag_patterns_select_python_members_as_they_select_agents(tmp_path):
    cases = [*CASES, *(("host", pattern, False) for pattern in INVALID)]
    acks = {}

    async def query(tag, pattern):
        arguments = ("query", "-format=json", "-timeout=3s", f"-tag={tag}={pattern}", "load")
        output = await trio.to_thread.run_sync(agent.ask, *arguments)
        acks[tag, pattern] = set(json.loads(output)["Acks"] or ())

    def query_time():
        return json.loads(agent.ask("info", "-format=json"))["serf"]["query_time"]

    options = [f"-tag={name}={value}" for name, value in TAGS.items()]
    async with (
        serf("go", tmp_path, *options) as agent,
        python_member("py", agent, "serf", tags=TAGS),
    ):
        await until(lambda: agent.sees("py"))
        async with trio.open_nursery() as nursery:
            for tag, pattern, _ in cases:
                before = query_time()
                nursery.start_soon(query, tag, pattern)
                # An agent loses the acks of queries to which it has given the same Lamport time.
                await until(lambda before=before: query_time() != before)
    assert acks == {(tag, each): {"go", "py"} if hit else set() for tag, each, hit in cases}
