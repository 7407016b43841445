"""How many threads a plain handler gets, with scripted CPU clocks and in a real member."""

import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import trio

from trio_gossip import start_member
from trio_gossip._api.blocking import thread_allowance
from trio_gossip._api.blocking.thread_allowance import (
    LAPSE_SECONDS,
    LATE_SECONDS,
    THREADS_UNCHECKED,
    THREADS_WHILE_LATE,
    Finding,
    ThreadAllowance,
    judge,
)


@pytest.mark.parametrize(
    ("seconds", "used", "used_by_all", "expected"),
    [
        pytest.param(0.003, 0.0, 0.0001, Finding.WAITING, id="idle"),
        pytest.param(0.003, 0.0005, 0.0006, Finding.WAITING, id="calls have just begun"),
        pytest.param(5.0, 0.0, 0.0, Finding.WAITING, id="paused"),
        pytest.param(5.0, 0.01, 1.0, Finding.WAITING, id="another thread computes"),
        pytest.param(0.1, 0.1, 0.1, Finding.COMPUTING, id="on time"),
        pytest.param(1.0, 0.1, 0.1, Finding.STARVING, id="late"),
        pytest.param(1.0, 0.12, 1.0, Finding.STARVING, id="eight handlers compute"),
    ],
)
def test_a_check_blames_only_threads_that_compute(seconds, used, used_by_all, expected):
    assert judge(seconds, 8, used, used_by_all) is expected


class Handler:
    """Some busy threads, and the member's thread, which runs only when the test lets it."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        self.used = 0.0
        self.busy = THREADS_UNCHECKED
        self.on_starved = Mock()
        self._posted = []
        self._checked = trio.Event()
        monkeypatch.setattr(thread_allowance, "monotonic", lambda: self.now)
        monkeypatch.setattr(thread_allowance, "used_by_process", lambda: self.used)
        monkeypatch.setattr(thread_allowance, "read_cpu_clock", lambda _: self.used / self.busy)
        self.allowance = ThreadAllowance(
            self._posted.append,
            self.on_starved,
            lambda: list(range(self.busy)),
            lambda: self._checked.set(),
        )

    def ask(self, *, seconds=0.0, used=0.0):
        self.allowance.ask_for_more()
        self.now += seconds
        self.used += used

    async def finish_check(self):
        self._checked = trio.Event()
        (start,) = self._posted
        self._posted.clear()
        start()
        await self._checked.wait()
        return self.allowance.threads


@pytest.fixture
def handler(monkeypatch):
    return Handler(monkeypatch)


@pytest.mark.parametrize(("used", "threads"), [(0, 64), (0.1, 12)], ids=["waiting", "computing"])
async def test_a_check_on_time_allows_more_threads(handler, autojump_clock, used, threads):
    handler.ask(seconds=0.1, used=used)
    handler.ask()
    assert await handler.finish_check() == threads
    handler.on_starved.assert_not_called()


async def test_a_late_check_allows_few_threads_until_one_is_on_time(handler, autojump_clock):
    handler.ask(seconds=LATE_SECONDS, used=0.1)
    assert await handler.finish_check() == THREADS_WHILE_LATE
    handler.on_starved.assert_called_once()
    handler.ask()
    assert await handler.finish_check() == 64


@pytest.mark.parametrize(("used", "threads"), [(0, THREADS_UNCHECKED), (0.1, THREADS_WHILE_LATE)])
def test_workers_do_not_need_a_starved_member_to_notice_it(handler, used, threads):
    handler.ask(seconds=2 * LATE_SECONDS, used=used)
    handler.ask()
    assert handler.allowance.threads == threads


async def test_unused_threads_lapse(handler, autojump_clock):
    handler.ask()
    await handler.finish_check()
    handler.busy = 20
    await trio.sleep(1.1 * LAPSE_SECONDS)
    assert handler.allowance.threads == 40
    handler.busy = 1
    await trio.sleep(LAPSE_SECONDS)
    assert handler.allowance.threads == THREADS_UNCHECKED


def test_a_check_that_comes_as_the_member_stops_is_dropped():
    on_checked = Mock()

    async def ask_last():
        to_member = trio.lowlevel.current_trio_token().run_sync_soon
        try:
            await trio.sleep_forever()
        finally:
            ThreadAllowance(to_member, Mock(), list, on_checked).ask_for_more()

    async def run_member():
        trio.lowlevel.spawn_system_task(ask_last)

    trio.run(run_member)
    on_checked.assert_not_called()


@pytest.mark.long
def test_calls_that_wait_for_each_other_all_get_a_thread_after_late_checks(monkeypatch):
    findings = [Finding.STARVING] * 3
    monkeypatch.setattr(
        thread_allowance, "judge", lambda *args: findings.pop() if findings else judge(*args)
    )
    barrier = threading.Barrier(100)
    with start_member("a", "127.0.0.1:0") as member:
        member.answers("meet")(lambda _: b"%d" % barrier.wait(60))
        with ThreadPoolExecutor(100) as pool:
            places = pool.map(lambda _: int(member.ask("a", "meet")), range(100))
            assert sorted(places) == list(range(100))
    assert not findings
