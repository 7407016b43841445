"""The commands agree with the Python API, on three members with real sockets.

The members ``b`` and ``c`` write. The member ``a`` is healthy, suspect or unready; it is first by
name, so a careless command would choose it. Each command needs a row in ``COMPARISONS`` or a reason
in ``NOT_COMPARED``.
"""

import base64
import json
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import attrs
import click
import pytest
import trio

from tests.cli.control.control_helpers import wait_until
from tests.cli.processes import ANY_PORT, PATIENCE, agent, command, running
from tests.drivers import driver_of
from trio_gossip import Cluster, MessageReceived, open_member
from trio_gossip._control import locations
from trio_gossip._runtime.readiness import Hold
from trio_gossip.cli.commands import commands
from trio_gossip.cli.control import choice

SETTINGS = {
    # A busy machine must not make a live member suspect.
    "rto_floor": 0.9,
    "rto_ceil": 0.9,
    # No suspicion ends in a failure during a test.
    "floor_refused": 3600.0,
    "floor_silent": 3600.0,
    "floor_stalled": 3600.0,
    "leave_timeout": 0.5,
    "leave_linger": 0.0,
}
TAGS = {
    "a": {"stage": "production", "role": "web"},
    "b": {"stage": "staging", "role": "web"},
    "c": {"stage": "staging", "role": "db"},
}
# Either tag of ``b`` alone selects a second member.
SELECTIONS = ({"role": "web"}, {"stage": "staging"}, TAGS["a"], TAGS["b"])
BINARY = b"\xff\x00"


@attrs.frozen
class Scene:
    """The cluster under test.

    Attributes:
        folder: The folder of the control sockets.
        live: The members by name, without a suspect.
        called: The name of the member for each call that was served.
        runs: The tag of the job for each run.
    """

    folder: Path
    live: dict[str, Cluster]
    called: list[str]
    runs: list[object]

    @property
    def b(self):
        return self.live["b"]

    @property
    def c(self):
        return self.live["c"]

    def at(self, name):
        return "--control", str(self.folder / f"{name}.sock")


@asynccontextmanager
async def open_scene(condition, folder):
    scene = Scene(folder, live={}, called=[], runs=[])

    async def answer(name, _):
        scene.called.append(name)
        return name.encode() + BINARY

    async with AsyncExitStack() as stack:
        for name in "bc" if condition == "suspect" else "abc":
            seeds = [member.local.address for member in scene.live.values()]
            opened = open_member(
                name, ANY_PORT, join=seeds, tags=TAGS[name], control=True, **SETTINGS
            )
            member = await stack.enter_async_context(opened)
            member.answers("who")(partial(answer, name))
            scene.live[name] = member
        await wait_everywhere(scene, lambda member: len(member.members()) == len(scene.live))
        await wait_everywhere(scene, lambda member: member.is_ready)
        await add_jobs(scene)  # first, because a new job gets no runner while there is a suspect
        if condition == "suspect":
            await add_suspect(scene)
        if condition == "unready":
            driver_of(scene.live["a"]).features.readiness.set(
                Hold.UNRESPONSIVE, "the test holds it"
            )
        yield scene


async def add_jobs(scene):
    """Let ``c`` run two jobs that differ only in their tags, and are due once in four years."""
    for tag in (TAGS["c"], "role=db"):
        scene.c.add_cron("report", "0 0 29 2 *", scene.runs.append, tag, tag=tag)
    await wait_until(lambda: sum(len(job.runners) for job in scene.b.jobs()) == 2)


async def add_suspect(scene):
    """Let ``a`` join from a process of its own, and kill that."""
    options = ["--no-control", "--join", str(scene.b.local.address), *tag_options(TAGS["a"])]
    async with agent("a", *options):
        await wait_everywhere(scene, lambda member: len(member.members()) == 3)
    with trio.fail_after(PATIENCE):
        for member in scene.live.values():
            await member.wait_member("a", state="suspect")


async def wait_everywhere(scene, predicate):
    await wait_until(lambda: all(map(predicate, scene.live.values())))


def tag_options(tags):
    return [f"--tag={name}={value}" for name, value in tags.items()]


async def output(*words, given=None):
    """Run a command that must succeed, and return its decoded JSON."""
    done = await command(*words, "--json", given=given)
    assert done.exit_code == 0, done.stderr
    return json.loads(done.stdout)


async def read_through(scene, name, *words):
    """Return what a command reads from a member. It must warn just if that member is unready."""
    done = await command(*words, "--json", *scene.at(name))
    assert done.exit_code == 0, done.stderr
    assert done.stderr.count("is not ready") == (0 if scene.live[name].is_ready else 1)
    return json.loads(done.stdout)


def exact(record, field="value"):
    """Return the bytes of a field as a script would decode them, or None for a removal."""
    if f"{field}_base64" in record:
        return base64.b64decode(record[f"{field}_base64"])
    return None if record[field] is None else record[field].encode()


# -- members ----------------------------------------------------------------------------


async def compare_members(scene):
    for tags in ({}, *SELECTIONS):
        records = (await output("members", *tag_options(tags), *scene.at("b")))["members"]
        shown = {record["name"]: (record["state"], record["tags"]) for record in records}
        members = scene.b.members(tag=tags or None)
        assert shown == {member.name: (member.state.value, member.tags) for member in members}


async def compare_info(scene):
    for name, member in scene.live.items():
        info = await output("info", *scene.at(name))
        assert info["member"]["address"] == str(member.local.address)
        assert info["is_ready"] == member.is_ready


async def compare_tags(scene):
    shown = await output("tags", "zone=1", "rack=2", *scene.at("c"))
    assert shown["tags"] == scene.c.local.tags == TAGS["c"] | {"zone": "1", "rack": "2"}
    shown = await output("tags", "--remove", "zone", "--remove", "rack", *scene.at("c"))
    assert shown["tags"] == scene.c.local.tags == TAGS["c"]


async def compare_owners(scene):
    for name, member in scene.live.items():
        for tags in ({}, *SELECTIONS):
            shown = await read_through(scene, name, "owners", "k", "--count=2", *tag_options(tags))
            expected = [owner.name for owner in member.owners("k", 2, tag=tags or None)]
            assert [owner["name"] for owner in shown["owners"]] == expected

    # A key that does not fit is refused, because its start may have another owner.
    done = await command("owners", "k" * 600)
    assert (done.exit_code, done.stdout) == (2, "")


# -- calls, jobs and messages -----------------------------------------------------------


async def compare_ask(scene):
    assert exact(await output("ask", "c", "who"), "answer") == await scene.b.ask("c", "who", b"")
    for tags in SELECTIONS:
        selected = {member.name for member in scene.b.members(tag=tags)}
        async with scene.b.ask_all(tags, "who") as replies:
            answers = {name: answer async for name, answer in replies}
        assert set(replies.missing) == selected - set(scene.live)

        scene.called.clear()
        done = await command("ask", *tag_options(tags), "who", "--json", *scene.at("b"))
        assert sorted(scene.called) == sorted(answers)
        rows = [json.loads(line) for line in done.stdout.splitlines()]
        assert {row["name"]: exact(row, "answer") for row in rows if "answer" in row} == answers
        errors = {row["name"]: row["error"] for row in rows if "error" in row}
        assert errors == {name: str(error) for name, error in replies.missing.items()}
        assert done.exit_code == (1 if errors else 0)


async def compare_calls(scene):
    """Compare the member that is chosen without ``--control``, which this command names."""
    first_ready = next(name for name, member in scene.live.items() if member.is_ready)
    await scene.live[first_ready].ask("c", "who", b"")
    shown = await output("calls")
    assert shown["workers"] == [first_ready]
    assert "who" in [row["name"] for row in shown["calls"]]


async def compare_jobs(scene):
    shown = (await output("jobs", *scene.at("b")))["jobs"]
    expected = {(job.key, job.tag) for job in scene.b.jobs()}
    assert {(job["key"], job["tag"]) for job in shown} == expected

    await scene.b.trigger_job("report", tag=TAGS["c"])
    await output("jobs", "run", "report", *tag_options(TAGS["c"]), *scene.at("b"))
    assert scene.runs == [TAGS["c"], TAGS["c"]]


async def compare_broadcast(scene):
    with scene.c.events() as events:
        await output("broadcast", "-", *scene.at("b"), given=BINARY)
        event = await anext(events)
        while not isinstance(event, MessageReceived):
            event = await anext(events)
    assert event.payload == BINARY


async def compare_topics(scene):
    async with running("subscribe", "news", "--json", *scene.at("b")) as subscriber:
        await subscriber.error_line(b"subscribed to")
        with scene.b.subscribe("news") as messages:
            await output("publish", "news", "-", *scene.at("b"), given=BINARY)
            message = await anext(messages)
        assert exact(await subscriber.event("message"), "payload") == message.payload == BINARY


# -- state ------------------------------------------------------------------------------


async def compare_shared(scene):
    scene.b.shared.set("key", b"first")
    await wait_everywhere(scene, lambda member: member.shared.get("key") == b"first")
    await output("shared", "set", "key", "-", *scene.at("c"), given=BINARY)
    await wait_everywhere(scene, lambda member: member.shared.get("key") == BINARY)
    for name in scene.live:
        item = await read_through(scene, name, "shared", "get", "key")
        assert (item["owner"], exact(item)) == ("c", BINARY)
        assert await read_through(scene, name, "shared", "list", "key") == {"items": [item]}

    await output("shared", "delete", "key")
    await wait_everywhere(scene, lambda member: member.shared.get("key") is None)
    assert (await command("shared", "get", "key")).exit_code == 1


async def compare_state(scene):
    def values(member):
        return {owner: member.state.get("key", member=owner) for owner in "bc"}

    scene.b.state.set("key", b"text")
    await output("state", "set", "key", "-", *scene.at("c"), given=BINARY)
    await wait_everywhere(scene, lambda member: values(member) == {"b": b"text", "c": BINARY})
    for name, member in scene.live.items():
        items = (await read_through(scene, name, "state", "list", "key"))["items"]
        assert {item["owner"]: exact(item) for item in items} == values(member)
        assert exact(await read_through(scene, name, "state", "get", "key", "--member=c")) == BINARY

    await output("state", "delete", "key", *scene.at("c"))
    await wait_everywhere(scene, lambda member: values(member) == {"b": b"text", "c": None})


async def compare_watch(plane, scene):
    """Expect exactly one line for each write, while two members take turns at one key."""
    writes = [("b", b"first"), ("c", BINARY), ("c", None)]
    async with running(plane, "watch", "watched", "--json", *scene.at("c")) as watcher:
        for writer, value in writes:
            state = getattr(scene.live[writer], plane)
            if value is None:
                state.delete("watched")
            else:
                state.set("watched", value)
            item = json.loads(await watcher.line())
            assert (item["owner"], exact(item)) == (writer, value)


async def compare_expiring(scene):
    written = {"b": b"text", "c": BINARY}
    maps = {name: member.expiring("sessions", ttl=3600) for name, member in scene.live.items()}
    for writer, value in written.items():
        maps[writer].set(writer, value)
    await wait_until(lambda: all(copy.get(key) for copy in maps.values() for key in written))
    for name in scene.live:
        items = (await read_through(scene, name, "expiring", "sessions"))["items"]
        assert {item["key"]: exact(item) for item in items} == written


COMPARISONS = {
    ("members",): compare_members,
    ("info",): compare_info,
    ("owners",): compare_owners,
    ("ask",): compare_ask,
    ("calls",): compare_calls,
    ("jobs",): compare_jobs,
    ("broadcast",): compare_broadcast,
    ("publish", "subscribe"): compare_topics,
    ("shared set", "shared get", "shared list", "shared delete"): compare_shared,
    ("state set", "state get", "state list", "state delete"): compare_state,
    ("shared watch",): partial(compare_watch, "shared"),
    ("state watch",): partial(compare_watch, "state"),
    ("expiring",): compare_expiring,
    ("tags",): compare_tags,
}

NOT_COMPARED = {
    ("agent", "demo", "simulate", "keygen", "token", "backup"): "talks to no running member",
    ("join", "leave", "forget"): "changes who is a member, which each condition holds fixed",
    ("explain", "monitor"): "prints the member's own account of events, with times that move on",
    ("keys list", "keys install", "keys use", "keys remove"): "needs an encrypted cluster",
    ("reload",): "needs TLS certificates",
    ("shared restore",): "needs a store with keys that are set aside",
}


def command_names(group):
    for name, child in group.commands.items():
        if isinstance(child, click.Group):
            yield from (f"{name} {rest}" for rest in command_names(child))
        else:
            yield name


def test_each_command_has_a_comparison_or_a_reason():
    listed = [name for names in (*COMPARISONS, *NOT_COMPARED) for name in names]
    assert sorted(listed) == sorted(command_names(commands))


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("condition", ["healthy", "suspect", "unready"])
async def test_the_commands_agree_with_the_api(condition, socket_folder, monkeypatch):
    monkeypatch.setattr(locations, "folders", lambda: [socket_folder])
    # The choice goes on without the status of a member that is slow.
    monkeypatch.setattr(choice, "NAME_SECONDS", PATIENCE)
    async with open_scene(condition, socket_folder) as scene:
        for compare in COMPARISONS.values():
            with trio.fail_after(PATIENCE):
                await compare(scene)

        # The condition has lasted through all comparisons.
        assert scene.b.member("a").state.value == ("suspect" if condition == "suspect" else "alive")
        unready = [name for name, member in scene.live.items() if not member.is_ready]
        assert unready == (["a"] if condition == "unready" else [])
