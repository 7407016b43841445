"""The search for the threads of ``asyncio.to_thread``, which depends on Python's version."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import pytest

from trio_gossip._process.executor_work import find_executor_work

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
            return find_executor_work(OWNER, owner)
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
