"""A command acts on all that was typed, prints a true result, and warns of a likely mistake."""

import copy
import json
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest
import trio

from tests.cli.control.control_helpers import send_request, serving, wait_until
from tests.cli.processes import assert_refused, command
from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip._control import locations
from trio_gossip._control.server import RequestError
from trio_gossip._control.wire import rows_of
from trio_gossip._runtime.readiness import Hold
from trio_gossip.cli.control import client
from trio_gossip.cli.control.local import info_lines
from trio_gossip.cli.control.output import warn

pytestmark = [pytest.mark.sockets, pytest.mark.long]

TAGS = {
    "a": {"stage": "test", "role": "web"},
    "b": {"stage": "live", "role": "web", "dn": "x,ou=y"},
    "c": {"stage": "test", "role": "db"},
    "d": {"stage": "test", "role": "web"},
}


async def greet(_):
    return b"hello"


async def typed(line):
    return await command(*line.split())


def many(pattern, count):
    return " ".join(pattern.format(number) for number in range(count))


@pytest.fixture
def path(socket_folder, monkeypatch):
    """Provide a path in the only directory of control sockets."""
    monkeypatch.setattr(locations, "folders", lambda: [socket_folder])
    return socket_folder / "fake.sock"


@pytest.fixture
async def a(path):
    """Start the members of ``TAGS``, and yield the first."""
    options = {"control": True, "profile": "local", "leave_linger": 0.0}
    async with AsyncExitStack() as stack:
        started = []
        for name, tags in TAGS.items():
            seeds = [member.local.address for member in started]
            opened = open_member(name, "127.0.0.1:0", join=seeds, tags=tags, **options)
            member = await stack.enter_async_context(opened)
            member.answers("greet")(greet)
            started.append(member)
        await wait_until(lambda: all(m.is_ready and len(m.members()) == len(TAGS) for m in started))
        yield started[0]


@pytest.mark.parametrize(
    ("options", "selected"),
    [
        ("--tag stage=test --tag role=web", "ad"),
        ("--tag stage=test,role=web", "ad"),
        ("--tag role=web --tag role=db", "c"),
        ("--tag role=db --tag role", "c"),
        ("--tag stage=live --tag role=db", ""),
        ("--tag dn=x,ou=y", "b"),
        ("--tag dn=x,ou=y --tag role=web", "b"),
        (many("--tag t{}=1", 9), ""),
    ],
)
async def test_ask_and_owners_apply_every_tag(a, options, selected):
    for words in ("ask greet", "owners key --count 9"):
        done = await typed(f"{words} {options}")
        assert sorted(line[0] for line in done.stdout.splitlines()) == list(selected)
        assert done.exit_code == (0 if selected else 1)


async def test_the_owner_among_several_tags_is_that_of_the_api(a):
    for key in "0123456789":
        (owner,) = a.owners(key, tag=TAGS["a"])
        done = await typed(f"owners {key} --tag stage=test --tag role=web --control a")
        assert done.stdout == f"{owner.name}\n"
    assert (await typed("owners key --count 9 --tag role=web --tag dn")).stdout == "b\n"


@pytest.mark.parametrize(
    ("options", "tag"),
    [
        ("--tag b=2 --tag a=1", "a=1&b=2"),
        ("--tag b=2,a=1", "a=1&b=2"),
        ("--tag a=1&b=2", "a=1&b=2"),
        ("--tag a=1 --tag a=2", "a=2"),
        ("--tag dn=x,ou=y", "dn=x,ou=y"),
        ("--tag=", None),
    ],
)
async def test_a_job_is_identified_by_all_of_its_tags(path, options, tag):
    requests = []

    async def respond(_, arguments):
        requests.append(arguments)
        return [(b'[{"key": "report", "tag": "dn=x,ou=y"}]', True)]

    async with serving(path, respond):
        await typed(f"jobs forget report {options}")
    assert requests[-1] == ["forget", "report", tag]


async def test_what_a_request_cannot_carry_is_refused(a):
    for line in (
        "tags k=" + "x" * 501,
        "owners " + "x" * 501,
        "ask greet --tag dn --tag role=web",
        "jobs run report --tag dn --tag role=web",
        "ask greet " + many("--tag t{}=1", 10),
        "shared restore " + many("k{}", 21),
    ):
        done = await typed(f"{line} --control a")
        assert_refused(done.exit_code, done.stdout, done.stderr)
    assert a.local.tags == TAGS["a"]


async def test_arguments_at_the_limits_reach_the_member(a):
    assert (await typed("owners " + "x" * 500)).exit_code == 0
    assert "'k0' aside" in (await typed("shared restore " + many("k{}", 20))).stderr


async def test_a_stream_may_have_more_items_than_a_response_has_rows(a, monkeypatch):
    @a.answers("count")
    async def count(_):
        for number in range(5):
            yield b"%d" % number

    monkeypatch.setattr(client, "ROWS_MAX", 3)
    done = await typed("ask a count --control " + str(locations.folders()[0] / "a.sock"))
    assert (done.exit_code, done.stdout) == (0, "01234")


async def test_a_ready_member_is_preferred(a):
    assert json.loads((await typed("calls --json")).stdout)["workers"] == ["a"]
    driver_of(a).features.readiness.set(Hold.STORE, "it lacks keys")
    assert json.loads((await typed("calls --json")).stdout)["workers"] == ["b"]


async def test_calls_names_the_member_only_if_it_has_chosen_one(a):
    assert "only a, one of several" in (await typed("calls")).stderr
    assert (await typed("calls --control a")).stderr == ""


@pytest.mark.parametrize("words", ["shared get k", "state list --json", "expiring", "owners k"])
async def test_reading_from_an_unready_member_gets_one_warning(a, words):
    ready = await typed(f"{words} --control a")
    driver_of(a).features.readiness.set(Hold.STORE, "it lacks keys")
    unready = await typed(f"{words} --control a")
    assert (unready.exit_code, unready.stdout, ready.stderr) == (ready.exit_code, ready.stdout, "")
    (warning,) = unready.stderr.splitlines()
    assert "not ready (it lacks keys)" in warning


@pytest.mark.parametrize("name", ["role=web", "role,stage"])
async def test_a_removal_that_names_no_tag_gets_a_warning(a, name):
    a.update_tags({name: "real"})
    real = await typed(f"tags --remove {name} --control a")
    mistaken = await typed(f"tags --remove {name} --control a")
    assert (mistaken.exit_code, mistaken.stdout, real.stderr) == (0, real.stdout, "")
    assert "--remove NAME for each tag" in mistaken.stderr


async def test_removing_an_absent_tag_with_a_plain_name_gets_no_warning(a):
    done = await typed("tags --remove zone --control a")
    assert (done.exit_code, done.stderr) == (0, "")


async def test_only_a_shared_key_warns_that_member_has_no_effect(a):
    a.shared.set("k", b"v")
    done = await typed("shared get k --member b")
    assert (done.exit_code, done.stdout) == (0, "v\n")
    assert "--member has no effect" in done.stderr
    assert (await typed("state get k --member b --control a")).stderr == ""


@pytest.mark.parametrize(("as_json", "printed"), [(True, ""), (False, "warning: \\x1b\n")])
def test_a_terminal_gets_no_warning_amid_json(monkeypatch, capsys, as_json, printed):
    terminal = SimpleNamespace(isatty=lambda: True)
    monkeypatch.setattr(
        "trio_gossip.cli.control.output.sys", SimpleNamespace(stdout=terminal, stderr=terminal)
    )
    warn("\x1b", as_json)
    assert capsys.readouterr().err == printed


@pytest.mark.parametrize("redirected", ["stdout", "stderr"])
def test_json_gets_its_warning_if_one_stream_is_redirected(monkeypatch, capsys, redirected):
    terminal = SimpleNamespace(isatty=lambda: True)
    streams = {"stdout": terminal, "stderr": terminal}
    streams[redirected] = SimpleNamespace(isatty=lambda: False)
    monkeypatch.setattr("trio_gossip.cli.control.output.sys", SimpleNamespace(**streams))
    warn("stale", as_json=True)
    assert capsys.readouterr().err == "warning: stale\n"


def test_formatting_the_status_does_not_change_it():
    status = {"statistics": {"engine": {"reach_trouble": "let UDP through"}}}
    before = copy.deepcopy(status)
    assert "".join(info_lines(status)).count("let UDP through") == 1
    assert status == before


@pytest.mark.parametrize("options", ["--tag role=db", "--tag role=db --tag stage=test"])
async def test_ask_names_a_suspect_that_it_does_not_call(a, monkeypatch, options):
    monkeypatch.setattr(driver_of(a).features.ownership, "suspects", lambda _: ["e"])
    done = await typed(f"ask greet {options} --control a")
    assert (done.exit_code, done.stdout) == (1, "c: hello\n")
    assert "e: the call never began" in done.stderr


@pytest.mark.parametrize("words", [[], ["role"], ["role", None]])
async def test_a_request_with_incomplete_tags_calls_nobody(a, socket_folder, words):
    response = await send_request(socket_folder / "a.sock", "ask-tagged", "greet", b"", 60, *words)
    assert response.rows == ()
    assert "knows no request" in response.error


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("owners key --tag= --tag role=web", "is empty"),
        ("jobs run report --tag= --tag role=web", "is empty"),
        ("ask --tag role=db,role=web greet", "names a tag twice"),
        ("shared set a\udcff 1", "not valid Unicode"),
    ],
)
async def test_an_argument_that_would_be_dropped_or_altered_is_refused(a, line, reason):
    done = await typed(line)
    assert (done.exit_code, done.stdout) == (2, "")
    assert reason in done.stderr


async def test_a_member_that_is_slow_to_say_that_it_is_not_ready_gets_its_warning(socket_folder):
    path = str(socket_folder / "socket")
    pinged = trio.Event()  # a command that keeps waiting pings the member

    async def respond(request, _):
        if request == "ping":
            pinged.set()
        if request == "info":
            await pinged.wait()
            return rows_of({"is_ready": False, "cause": "loading"})
        return ()

    async with serving(path, respond):
        done = await command("shared", "list", "--control", path)
    assert "not ready (loading)" in done.stderr


@pytest.mark.parametrize(("kind", "is_warned"), [("alone", True), ("slow", False)])
async def test_a_list_from_a_member_without_its_seeds_does_not_pass_for_the_clusters(
    path, kind, is_warned
):
    async def respond(request, *_):
        info = {"is_ready": True, "trouble": {"kind": kind, "text": "the reason"}}
        return rows_of(info) if request == "info" else ()

    async with serving(path, respond):
        done = await command("shared", "list", "--control", path)
    assert (done.exit_code, "the reason" in done.stderr) == (0, is_warned)
    assert "the reason" not in done.stdout


async def test_ask_does_not_deny_that_a_member_whose_call_failed_has_the_tag(path):
    async def respond(*_):
        return [("c", "c: the call failed")]

    async with serving(path, respond):
        done = await typed("ask greet --tag role=db")
    assert (done.exit_code, done.stderr) == (1, "trio-gossip: c: the call failed\n")


async def test_a_jobs_tag_is_not_guessed_if_the_jobs_cannot_be_listed(path):
    requests = []

    async def respond(request, _):
        requests.append(request)
        raise RequestError("no list of jobs")

    async with serving(path, respond):
        done = await typed("jobs forget report --tag dn=x,ou=y")
    assert (done.exit_code, requests) == (1, ["jobs"])
    assert "no list of jobs" in done.stderr


async def test_a_member_that_has_left_is_not_chosen_even_if_it_reports_no_readiness(path):
    def member(name, state):
        async def respond(request, _):
            if request == "info":
                return rows_of({"member": {"name": name, "address": name, "state": state}})
            if request == "members":
                return [("a", "a", "left"), ("b", "b", "alive")]
            raise RequestError(f"{name} was chosen")

        return serving(path.with_name(f"{name}.sock"), respond)

    async with member("a", "left"), member("b", "alive"):
        assert "b was chosen" in (await typed("shared list")).stderr
