"""The search for the threads of ``asyncio.to_thread``, which depends on Python's version."""

import asyncio
import gc
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, ContextVar

import pytest
import trio

from trio_gossip._process import executor_work
from trio_gossip._process.executor_work import ExecutorSearch, find_executor_work

OWNER = ContextVar("owner")
PATIENCE = 30


def search(owner):
    """Return the calls that are found for an owner while a call of the owner 1 is abandoned."""
    began, released = threading.Event(), threading.Event()

    def work():
        began.set()
        released.wait(PATIENCE)
        return "done"

    async def main():
        OWNER.set(1)
        task = asyncio.create_task(asyncio.to_thread(work))
        await asyncio.sleep(0)
        began.wait(PATIENCE)
        task.cancel()
        await asyncio.wait([task])
        try:
            return find_executor_work(OWNER).get(owner, ())
        finally:
            released.set()

    return [future.result(PATIENCE) for future in asyncio.run(main())]


def test_an_abandoned_call_is_found_by_its_context():
    assert search(1) == ["done"]
    assert search(2) == []


@pytest.mark.parametrize("layers", [1, 2])
def test_a_call_is_found_although_monitoring_libraries_wrap_it(monkeypatch, layers):
    def instrument(submit):
        return lambda pool, function: submit(pool, lambda: function())

    for _ in range(layers):
        monkeypatch.setattr(ThreadPoolExecutor, "submit", instrument(ThreadPoolExecutor.submit))
    assert search(1) == ["done"]


def test_the_stacks_are_read_again_if_a_generator_has_yielded_meanwhile(monkeypatch):
    generator = (each for each in "ab")
    next(generator)
    reads = iter([lambda: {1: generator.gi_frame}, sys._current_frames])
    monkeypatch.setattr(sys, "_current_frames", lambda: next(reads, dict)())
    assert search(1) == ["done"]


def test_nothing_is_found_if_python_does_not_show_its_stacks(monkeypatch):
    monkeypatch.delattr(sys, "_current_frames")
    assert search(1) == []


@pytest.fixture
def without_gil(monkeypatch):
    monkeypatch.setattr(executor_work, "has_gil", lambda: False)
    monkeypatch.setattr(executor_work, "walk_stack", lambda _: pytest.fail("a stack was walked"))


def test_without_a_gil_a_call_is_found_without_walking_a_stack(without_gil):
    assert search(1) == ["done"]
    assert search(2) == []


def test_without_a_gil_a_call_that_has_not_started_is_not_found(without_gil):
    began, released = threading.Event(), threading.Event()
    context = Context()
    context.run(OWNER.set, 1)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lambda: began.set() or released.wait(PATIENCE))
        pool.submit(context.run, print)
        began.wait(PATIENCE)
        found = find_executor_work(OWNER)
        released.set()
    assert found == {}


def test_without_a_gil_the_heap_is_not_searched_if_no_worker_is_busy(without_gil, monkeypatch):
    monkeypatch.setattr(sys, "_current_frames", lambda: {threading.get_ident(): sys._getframe()})
    monkeypatch.setattr(gc, "get_referrers", lambda _: pytest.fail("the heap was searched"))
    assert find_executor_work(OWNER) == {}


async def test_tasks_that_ask_together_share_a_search_and_a_later_one_gets_its_own(monkeypatch):
    searches = iter([{1: {"first"}, 2: {"second"}, 3: {"outdated"}}, {3: {"third"}}])
    monkeypatch.setattr(executor_work, "find_executor_work", lambda _: next(searches))
    search, found = ExecutorSearch(OWNER), {}

    async def find(owner):
        found[owner] = await search.find(owner)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(find, 1)
        nursery.start_soon(find, 2)
    await find(3)
    assert found == {1: {"first"}, 2: {"second"}, 3: {"third"}}
