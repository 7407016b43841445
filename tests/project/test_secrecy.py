"""With a keyring, the traffic reveals no name or value, and logs and metrics reveal no secret."""

import logging
from contextlib import AsyncExitStack

import pytest
import trio
from prometheus_client import generate_latest

from tests.api.scraping import registered
from tests.project.tap import TwoWayTap
from trio_gossip import AnswerError, Key, Keyring, SharedValue, open_member
from trio_gossip_transports import MemoryNetwork

OLD_KEY = Key(b"the first key of the test's ring")
NEW_KEY = Key(b"the later key of the test's ring")
SESSION = SharedValue("{id}", int)


class Marks:
    """Recognizable texts. Operators may see the names, and only the program the secrets."""

    def __init__(self):
        self.names = set()
        self.secrets = set()

    def name(self, what):
        text = f"name-{what}-mark"
        self.names.add(text.encode())
        return text

    def secret(self, what):
        data = f"secret-{what}-mark".encode()
        self.secrets.add(data)
        return data


async def use_messages(a, b, marks):
    a.update_tags({marks.name("tag"): marks.name("tag-value")})
    a.broadcast(marks.secret("broadcast"))
    a.send(b.local, marks.secret("datagram"))
    await a.send_reliable(b.local, marks.secret("reliable"))
    with b.subscribe(marks.name("topic")) as messages:
        await trio.sleep(2)
        a.publish(marks.name("topic"), marks.secret("published"))
        await anext(messages)


async def use_calls(a, b, marks):
    call = marks.name("call")

    async def respond(_):
        return marks.secret("response")

    @b.answers(marks.name("stream"))
    async def stream(_):
        yield marks.secret("item")

    a.answers(call)(respond)
    b.answers(call)(respond)
    b.update_tags({"role": "server"})
    await trio.sleep(10)
    await a.ask(b.local, call, marks.secret("ask"))
    await a.ask_any("role=server", call, marks.secret("ask-any"))
    await a.ask_owner("key", call, marks.secret("ask-owner"), tag="role=server")
    async with a.ask_all({}, call, marks.secret("ask-all")) as replies:
        assert [reply async for reply in replies]
    async with a.stream(b.local, marks.name("stream"), marks.secret("stream")) as items:
        assert [item async for item in items]


async def use_state(a, b, marks):
    a.state.set(marks.name("state"), marks.secret("state"))
    a.shared.set(marks.name("shared"), marks.secret("shared"))
    a.shared.set(marks.name("large"), marks.secret("large") * 500)  # fetched over a stream
    name = marks.name("replica")
    await a.replicate(name, snapshot=lambda: marks.secret("snapshot"), merge=lambda _: None)
    replica = await b.replicate(name, snapshot=lambda: b"", merge=lambda _: None)
    replica.publish(marks.secret("delta"))
    room = marks.name("room")
    with a.presence.enter(room, marks.name("who"), marks.secret("presence")):
        await trio.sleep(5)
        assert b.presence.list(room)


async def use_sessions_that_do_not_fit(a, b, marks):
    """Let a handler and a job fail on an expiring key, so that their errors spread."""
    session_id = marks.secret("session-id").decode()
    written = a.expiring(marks.name("map"), ttl=600)
    sessions = b.expiring(marks.name("map"), ttl=600)
    written.set_json(session_id, {"user": marks.secret("session").decode()})
    await written.flush()

    @b.answers("read")
    async def read(*_):
        sessions.get(SESSION.of(id=session_id))

    with pytest.raises(AnswerError, match="does not fit") as raised:
        await a.ask(b.local, "read")
    assert session_id not in str(raised.value)
    b.add_every(marks.name("job"), 5, read)
    await trio.sleep(20)
    assert "does not fit" in repr(a.jobs())


async def rotate_keys(cluster, marks):
    for key in (OLD_KEY, NEW_KEY):
        marks.secrets |= {key.secret, key.secret.hex().encode(), key.text.encode()}
    await cluster.keys.install(NEW_KEY)
    await cluster.keys.use(NEW_KEY)
    await cluster.keys.remove(OLD_KEY)


def open_tapped(tap, name, **options):
    async def open_transport():
        return tap

    return open_member(name, transport=open_transport, **options)


def found_in(captures, texts):
    return {text for text in texts if any(text in capture for capture in captures)}


@pytest.mark.long
@pytest.mark.parametrize("has_keyring", [True, False])
async def test_only_unencrypted_traffic_reveals_what_the_program_says(
    has_keyring, caplog, autojump_clock
):
    caplog.set_level(logging.DEBUG)
    marks = Marks()
    network = MemoryNetwork()
    taps = [TwoWayTap(network.transport(host)) for host in ("10.0.0.1", "10.0.0.2")]
    clusters = []
    reports = []
    async with AsyncExitStack() as stack:
        for number, tap in enumerate(taps):
            opening = open_tapped(
                tap,
                marks.name(f"member-{number}"),
                keyring=Keyring([OLD_KEY]) if has_keyring else None,
                join=[cluster.local.address for cluster in clusters],
            )
            clusters.append(await stack.enter_async_context(opening))
        with trio.fail_after(300):
            for use in (use_messages, use_calls, use_state, use_sessions_that_do_not_fit):
                await use(*clusters, marks)
            if has_keyring:
                await rotate_keys(clusters[0], marks)
        for cluster in clusters:
            reports.append(generate_latest(registered(cluster)))
            reports.append(cluster.explain(verbose=True).encode())
            reports.append(repr((cluster.config, cluster.statistics(), cluster.jobs())).encode())

    traffic = [data for tap in taps for data in (*tap.datagrams, *tap.streams)]
    marked = marks.names | marks.secrets
    assert found_in(traffic, marked) == (set() if has_keyring else marked)
    assert "does not fit" in caplog.text
    assert found_in([caplog.text.encode(), *reports], marks.secrets) == set()
