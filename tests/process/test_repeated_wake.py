"""After a drain, the SIGTERM handler wakes the main thread again if that has missed the signal."""

import signal

import pytest

from trio_gossip._process import signals


class KilledError(Exception):
    """The handler would have terminated the process at once."""


def kill():
    raise KilledError


class Drained:
    """A handler whose drain has ended long after SIGTERM. The test delivers its signals."""

    def __init__(self, monkeypatch):
        self.wakes = 0
        self.interrupts = []
        self.timers = []
        self.handler = signals._Handler()
        self.handler._called_at = -1000
        monkeypatch.setattr(self.handler, "_interrupt", self.interrupts.append)
        monkeypatch.setattr(signals, "monotonic", lambda: 0)
        monkeypatch.setattr(signals, "call_later", lambda _, function: self.timers.append(function))
        monkeypatch.setattr(signals, "_end", kill)
        monkeypatch.setattr(signal, "pthread_kill", self.count_wake)

    def count_wake(self, _thread, _number):
        self.wakes += 1

    def run_timer(self):
        self.timers.pop()()

    def deliver(self):
        self.handler(signal.SIGTERM, None)


@pytest.fixture
def drained(monkeypatch):
    drained = Drained(monkeypatch)
    before = signal.signal(signal.SIGTERM, drained.handler)
    drained.handler._resume_after([])
    yield drained
    signal.signal(signal.SIGTERM, before)


def test_a_missed_wake_is_repeated_but_not_for_ever(drained):
    for _ in range(3):
        drained.run_timer()
    assert (drained.wakes, drained.timers) == (4, [])


def test_a_wake_that_has_arrived_is_not_repeated_and_another_sigterm_kills(drained):
    drained.deliver()
    drained.run_timer()
    assert (drained.wakes, len(drained.interrupts)) == (1, 1)
    with pytest.raises(KilledError):
        drained.deliver()


def test_a_repeat_that_crosses_the_interrupt_does_not_cut_the_cleanup_short(drained):
    drained.run_timer()
    drained.deliver()
    drained.deliver()
    assert len(drained.interrupts) == 1


def test_a_handler_that_has_replaced_ours_gets_no_repeat(drained):
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    drained.run_timer()
    assert drained.wakes == 1
