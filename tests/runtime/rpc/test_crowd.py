"""Whether several threads compute, judged by scripted clocks."""

import sys
from types import SimpleNamespace

import pytest

from trio_gossip._runtime.rpc import crowd


class Process:
    """Threads that take turns with the GIL whenever the member's thread sleeps."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        self.used = 0.0
        self.sleeps = 0
        self._threads = 0
        self.crowd = crowd.Crowd()
        monkeypatch.setattr(crowd, "monotonic", lambda: self.now)
        monkeypatch.setattr(crowd, "used_by_other_threads", lambda: self.used)
        monkeypatch.setattr(crowd, "unpatched_time", SimpleNamespace(sleep=self._sleep))

    def _sleep(self, _seconds):
        self.sleeps += 1
        self.used += self._threads * sys.getswitchinterval()
        self.now += self._threads * sys.getswitchinterval()

    def look(self, threads, *, after=0.3, cores=1):
        self._threads = threads
        self.now += after
        self.used += cores * after
        return self.crowd.is_computing()


@pytest.fixture
def process(monkeypatch):
    return Process(monkeypatch)


@pytest.mark.parametrize(
    ("threads", "cores", "expected"), [(0, 0, False), (1, 1, False), (5, 0.1, True), (0, 2, True)]
)
def test_a_crowd_takes_many_turns_or_several_cores(process, threads, cores, expected):
    assert [process.look(threads, cores=cores) for _ in range(3)][-1] is expected


def test_a_moment_of_computing_is_no_crowd(process):
    assert not any(process.look(threads) for threads in (0, 50, 0, 0))


def test_one_look_that_misses_a_crowd_does_not_end_it(process):
    assert [process.look(threads) for threads in (9, 9, 1, 1, 1)] == [0, 1, 1, 1, 0]


def test_an_old_look_is_forgotten(process):
    process.look(9)
    assert not process.look(9, after=10)


def test_many_timeouts_at_once_cost_one_look(process):
    assert not any(process.look(10, after=0.001) for _ in range(100))
    assert process.sleeps == 1
