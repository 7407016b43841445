"""Tests that the checkers for events, bounds and statistics detect a broken engine."""

from __future__ import annotations

import pytest

from tests.testing.checkers.proofs import after, breaking, notices, patch
from trio_gossip._model.events import MemberFailed
from trio_gossip._model.members import MemberState
from trio_gossip.engine._claims import writer
from trio_gossip.engine._claims.writer import TableWriter
from trio_gossip.engine._context import Context
from trio_gossip.engine._core import Engine
from trio_gossip.engine._gossip import Gossiper
from trio_gossip.engine._probe import ProbeTable
from trio_gossip.engine._queue.lanes import Lane
from trio_gossip.engine._turn.outbox import Outbox
from trio_gossip.engine._turn.timers import Timers
from trio_gossip.engine.outputs import Complete

pytestmark = pytest.mark.long

breaks, CASES = breaking()


# -- events delivered to the application -----------------------------------------------


@breaks("versions-without-gap")
def a_version_is_skipped(monkeypatch):
    def skip(self, *arguments):
        self._context.table.version += 1

    patch(monkeypatch, TableWriter, "_notify", after(skip))
    return "form"


@breaks("legal-transitions")
def the_wrong_event(monkeypatch):
    monkeypatch.setitem(writer._EVENTS, MemberState.SUSPECT, MemberFailed)
    return "form ends"


@breaks("reap-time")
def reaped_too_soon(monkeypatch):
    def soon(self, member, *arguments):
        if not member.is_active:
            self._context.timers.set(("reap", member.name), self._context.now + 1.0)

    patch(monkeypatch, TableWriter, "write", after(soon))
    return "form ends"


@breaks("reap-time")
def never_reaped(monkeypatch):
    def never(self, member, *arguments):
        self._context.timers.cancel(("reap", member.name))

    patch(monkeypatch, TableWriter, "write", after(never))
    return "form ends isolate"


@breaks("events-match-table")
def a_failure_is_not_reported(monkeypatch):
    def make(original):
        def notify(self, event):
            if not isinstance(event, MemberFailed):
                original(self, event)

        return notify

    patch(monkeypatch, Outbox, "notify", make)
    return "form ends"


# -- bounds -----------------------------------------------------------------------------


@breaks("queue-bounds")
def superseded_updates_stay_queued(monkeypatch):
    def enqueue_broadcast(self, claim):
        self.queue.membership.put(len(self.queue), self.codec.encode(claim))

    monkeypatch.setattr(Context, "enqueue_broadcast", enqueue_broadcast)
    monkeypatch.setattr(Lane, "fill", lambda *arguments: [])
    return "form work"


@breaks("memory-bounds")
def pending_probes_leak(monkeypatch):
    def leak(self, *arguments):
        for _ in range(8):
            self._numbers[self.context.rng.getrandbits(32)] = next(iter(self._numbers.values()))

    patch(monkeypatch, ProbeTable, "allocate_sequence", after(leak))
    return "form work ends"


@breaks("timers-kept")
def suspicions_never_expire(monkeypatch):
    def make(original):
        def set_timer(self, key, at):
            if key[0] != "suspicion":
                original(self, key, at)

        return set_timer

    patch(monkeypatch, Timers, "set", make)
    return "form ends"


@breaks("commands-complete")
def a_command_completes_twice(monkeypatch):
    def twice(self, token, *arguments):
        self._outputs.append(Complete(token))

    patch(monkeypatch, Outbox, "complete", after(twice))
    return "form"


@breaks("commands-complete")
def a_leave_never_completes(monkeypatch):
    def forget(self, token, result=None, error=None):
        self.commands.pop(token)

    monkeypatch.setattr(Outbox, "complete", forget)
    return "form ends"


# -- statistics ------------------------------------------------------------------------


@breaks("progress")
def a_timer_spins(monkeypatch):
    def again(gossiper):
        gossiper._context.timers.set(("gossip", 0), gossiper._context.now)

    patch(monkeypatch, Gossiper, "tick", after(again))
    return "form"


@breaks("progress")
def never_woken_again(monkeypatch):
    monkeypatch.setattr(Engine, "next_deadline", property(lambda self: float("inf")))
    return "form work"


@pytest.mark.parametrize(("name", "break_it"), CASES)
def test_each_checker_detects_its_seeded_bug(name, break_it, monkeypatch: pytest.MonkeyPatch):
    assert notices(name, break_it, monkeypatch)
