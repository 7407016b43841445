"""The command that shows a member's calls."""

import asyncio
import json
import threading

import pytest

from tests.cli.processes import run
from trio_gossip import AnswerError, QuestionRefusedError, open_member, start_member

pytestmark = [pytest.mark.long, pytest.mark.sockets]


@pytest.fixture
def member(socket_folder, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(socket_folder))
    with start_member("a", "127.0.0.1:0", control=True) as started:
        yield started


def test_failing_calls_come_first(member):
    assert run("calls").stdout == "this member has made and served no calls\n"
    for name in ("divide", "invert"):
        member.answers_json(name)(lambda number: 1 / number)
    member.ask_json("a", "divide", 1)
    with pytest.raises(AnswerError):
        member.ask_json("a", "invert", 0)

    _, *lines = run("calls").stdout.splitlines()
    assert [line.split()[:3] for line in lines[::2]] == [
        ["invert", "made", "failing"],
        ["divide", "made", "ok"],
    ]
    assert "ZeroDivisionError" in lines[0]
    table = json.loads(run("calls", "--json").stdout)
    assert table["workers"] == ["a"]
    assert [row["error_share"] for row in table["calls"]] == [1, 1, 0, 0]


def test_a_name_with_nothing_but_refusals_is_not_ok(member):
    def state():
        _, made, *_ = run("calls").stdout.splitlines()
        return made.split()[:3]

    with pytest.raises(QuestionRefusedError):
        member.ask_any("role=absent", "greet", b"")
    assert state() == ["greet", "made", "refused"]
    member.answers_json("greet")(lambda name: name)
    member.ask_json("a", "greet", "you")
    assert state() == ["greet", "made", "ok"]


def test_calls_that_asyncio_cancels_are_unanswered(member):
    async def give_up_three_times():
        async with open_member("b", "127.0.0.1:0", join=[member.local.address]) as b:
            member.answers_json("hang")(hang)
            for _ in range(3):
                call = asyncio.ensure_future(b.ask_json("a", "hang", None))
                await asyncio.to_thread(started.acquire)
                assert "1, oldest " in run("calls").stdout
                call.cancel()
                await asyncio.wait([call])
            release.set()
            return b._read_full_status().calls[0].unanswered

    def hang(_):
        started.release()
        release.wait(60)

    started = threading.Semaphore(0)
    release = threading.Event()
    assert asyncio.run(give_up_three_times()) == 3


def test_lines_below_the_table_explain_an_outage(member):
    member.answers_json("invert")(lambda number: 1 / number)
    for _ in range(3):
        with pytest.raises(QuestionRefusedError):
            member.ask_any("role=absent", "greet", b"")
        with pytest.raises(AnswerError):
            member.ask_json("a", "invert", 0)
    lines = run("calls").stdout.splitlines()
    assert lines[1].split()[:3] == ["greet", "made", "failing"]
    assert "greet (made) gets no answers; the last call ended as refused" in lines
    assert "invert (made) fails every call at a" in lines
