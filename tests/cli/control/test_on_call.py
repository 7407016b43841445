"""Commands for operators: ``members``, ``explain``, ``forget``, ``monitor`` and ``join``."""

import json
import time

import pytest
import trio

from tests.cli.control.control_helpers import connect
from tests.cli.processes import PATIENCE, agent, command, running
from tests.compatibility.versions import CURRENT
from trio_gossip._control.handlers import MONITORS_MAX
from trio_gossip._control.wire import pack
from trio_gossip.cli.control.local import info_lines
from trio_gossip.cli.control.members import LEFT_SHOWN, member_lines, shortened

POD = "payments-checkout-service-production-eu-west-1-7d9f8b6c5d-"
WHY = "its host reports that the process is gone"


@pytest.fixture(autouse=True)
def folder(socket_folder, monkeypatch):
    """Isolate the test from other agents and the terminal."""
    monkeypatch.delenv("COLUMNS", raising=False)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(socket_folder))
    return str(socket_folder)


def member(name, state="alive", why=WHY, age=150, **tags):
    found = {"name": name, "address": "10.200.100.100:7946", "state": state, "meta": ""}
    end = {"since": time.time() - age, "why": why} if state in ("failed", "left") else {}
    return found | end | ({"tags": tags} if tags else {})


async def output_of(*options, code=0):
    done = await command(*options)
    assert done.exit_code == code, done.output
    return done.stdout + done.stderr


# -- text output ------------------------------------------------------------------------


def test_names_of_pods_fit_a_terminal_and_can_be_told_apart():
    why = f"{WHY}; suspected by {POD}aaaaa, confirmed by {POD}bbbbb"
    pods = [member(POD + "aaaaa", role="web" * 30), member(POD + "bbbbb")]
    lines = list(member_lines({"members": [member(POD + "ccccc", "failed", why), *pods]}, width=80))
    assert max(map(len, lines)) <= 80
    assert [line.split()[0][-5:] for line in lines[1:4]] == ["aaaaa", "bbbbb", "ccccc"]
    text = " ".join(each.strip() for each in lines[4:-2])
    assert text.startswith("failed since ")
    assert f"(2 min ago): {WHY}; suspected by {lines[1].split()[0]}, confirmed by" in text
    assert lines[-1] == "2 of 3 members active; 1 failed"


def test_without_metadata_its_column_takes_no_room_from_the_names():
    view = {"members": [member(POD + "a")]}
    title, line, *_ = member_lines(view)
    assert title.split() == ["name", "address", "state"]
    assert line in member_lines(view, width=len(line))


def test_piped_output_has_one_line_per_member_with_its_full_name():
    _, line, _, _ = member_lines({"members": [member(POD + "a", "failed")]})
    assert line.startswith(f"{POD}a  ")
    assert line.endswith(WHY)


@pytest.mark.parametrize("width", [None, 80])
def test_the_version_has_a_column_unless_no_member_has_one(width):
    def table(*versions):
        members = [member(POD + str(at)) | {"version": each} for at, each in enumerate(versions)]
        return list(member_lines({"members": members}, width=width))

    title, first, second, *_ = table("0.19", "10.100")
    start = title.index("version")
    assert [line[start:].strip() for line in (first, second)] == ["0.19", "10.100"]
    assert width is None or len(second) <= width
    assert "version" not in table(None, None)[0]


def test_shortened_names_that_differ_only_in_the_middle_stay_distinct():
    near = [f"shop-payments-{zone}-{POD}0" for zone in "ab"]
    assert {len(each) for each in set(shortened(near, 28).values())} == {28}
    assert len(set(shortened(near, 28).values())) == 2
    far = [f"{POD}{zone}-{POD}" for zone in "ab"]
    assert list(shortened(far, 28).values()) == far


def test_wide_letters_take_two_columns():
    _, narrow, wide, _, _ = member_lines({"members": [member("abcd"), member("東京")]})
    assert narrow.index("10.") == wide.index("10.") + 2


def test_members_are_grouped_by_a_tag():
    found = [member("a", zone="b"), member("b", "failed", zone="a"), member("c", zone="a")]
    lines = member_lines({"members": [*found, member("d")]}, group="zone")
    assert [line if "active" in line else line[:1] for line in lines if line][1:] == [
        *("without zone: 1 of 1 members active", "d"),
        *("zone=a: 1 of 2 members active; 1 failed", "c", "b"),
        *("zone=b: 1 of 1 members active", "a"),
        "3 of 4 members active; 1 failed",
    ]


def test_only_the_latest_members_that_left_are_listed_and_all_are_counted():
    left = [member(f"p{age}", "left", age=age) for age in range(LEFT_SHOWN + 3)]
    lines = list(member_lines({"members": [member("a"), *left]}))
    assert [line.split()[0] for line in lines[2:-3]] == [f"p{n}" for n in range(LEFT_SHOWN)][::-1]
    assert lines[-2] == f"1 of 1 members active; {LEFT_SHOWN + 3} left"
    assert lines[-1].startswith("3 that left earlier are not shown")


def test_the_cut_off_warning_is_printed_first():
    trouble = {"trouble": {"kind": "cut off", "text": "nobody answers"}}
    for lines in (member_lines({"members": [member("a")], **trouble}), info_lines(trouble)):
        first, *rest = lines
        assert "CUT OFF: nobody answers" in first
        assert "may be stale" in "".join(rest)


# -- with agents ------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.sockets
async def test_a_failed_member_is_listed_explained_and_forgotten():
    a, b, c = (POD + each for each in "abc")
    reaping = ("--set", "reap_time=0.1", "--set", "gossip-to-dead-time=0.1")
    async with agent(a, *reaping) as (first, at), agent(b) as (second, _):
        assert f"joined through {at}" in await output_of("join", at, "--control", b)
        assert "could not join through" in await output_of(
            "join", "127.0.0.1:1", "--control", b, code=1
        )
        async with agent(c, "--join", at) as (third, _):
            for each in (first, second):
                await each.member_event("member_joined", c)
            third.process.kill()
            await second.member_event("member_failed", c)
            await first.member_event("member_reaped", c)
        assert "2 members are running on this host" in await output_of("info", code=2)
        assert f"no such member on this host; found {a}" in await output_of(
            "info", "--control", "x", code=2
        )
        ours = ("--control", "...-a")
        found = json.loads(await output_of("members", "--json", *ours))["members"][-1]
        assert (found["name"], found["state"]) == (c, "failed")
        assert found["version"] == CURRENT
        assert found["why"].startswith(WHY)
        assert "2 of 3 active" in await output_of("info", *ours)
        assert f"{c} failed: {WHY}" in await output_of("explain", *ours)
        assert (await output_of("explain", "pay...-c", "-v", *ours)).rstrip().endswith(")")
        assert "is ambiguous: it matches" in await output_of("forget", "pay...", *ours, code=2)
        assert "is active" in await output_of("forget", b, *ours, code=1)
        assert await output_of("forget", "...-c", *ours) == f"{c} was forgotten by 2 members\n"
        assert c not in await output_of("members", "--control", b)
        several = await output_of("forget", c, "unknown", *ours, code=1)
        assert several.count("no member that responded lists") == 2


@pytest.mark.long
@pytest.mark.sockets
async def test_monitor_prints_the_events_of_an_agent_until_it_ends():
    async with agent("a") as (a, at), running("monitor", "--json") as monitor:
        async with trio.open_nursery() as nursery:

            async def change():  # nothing signals when the command has subscribed
                for number in range(10**6):
                    await output_of("tags", f"n={number}")

            nursery.start_soon(change)
            await monitor.event("member_updated")
            nursery.cancel_scope.cancel()
        async with agent("b", "--no-control", "--join", at) as (b, _):
            assert (await monitor.member_event("member_joined", "b"))["why"]
            await b.type("ü".encode() * 30_000 + b"\n")  # more than one response row holds
            assert (await monitor.event("message_received"))["payload"] == "ü" * 30_000
        a.process.terminate()
        await monitor.member_event("member_left", "a")
        assert await monitor.end() == 0


@pytest.mark.long
@pytest.mark.sockets
async def test_the_monitor_limit_leaves_slots_for_other_commands(folder):
    async with agent("a"):
        streams = [await connect(f"{folder}/trio-gossip/a.sock") for _ in range(MONITORS_MAX)]
        for stream in streams:
            await stream.send_all(pack("monitor"))
        with trio.fail_after(PATIENCE):
            while True:
                found = json.loads(await output_of("info", "--json"))
                if found["statistics"]["subscriptions"] > MONITORS_MAX:
                    break
        assert f"already serves {MONITORS_MAX} monitor commands" in await output_of(
            "monitor", code=1
        )
        for stream in streams:
            await stream.aclose()
