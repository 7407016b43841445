"""Breaking the engine, to prove that a checker notices."""

from __future__ import annotations

import contextlib

import pytest

from tests.testing.checkers.stories import Story, ask_as_a_stranger, ask_misled
from trio_gossip.testing.checkers.bounds import EndlessTurnsError
from trio_gossip.testing.checkers.catalogue import ALL

BY_NAME = {checker.name: checker for checker in ALL}

TOLERATED_ERRORS = (EndlessTurnsError, AssertionError, KeyError, RuntimeError)
"""Exceptions with which a broken engine may abort the scenario after it has been detected."""


def breaking():
    """Return a decorator for functions that break the engine, and the list of cases it fills.

    ``@breaks("some-rule")`` names the checker that must detect the fault. The decorated function
    receives pytest's ``monkeypatch`` and returns the parts of the scenario to run. A proof that
    takes seconds has ``is_slow``.
    """
    cases = []

    def breaks(name, *, is_slow=False):
        marks = [pytest.mark.slow] if is_slow else []

        def register(function):
            case_id = f"{name}-{function.__name__}"
            cases.append(pytest.param(name, function, id=case_id, marks=marks))
            return function

        return register

    return breaks, cases


def nothing(*arguments, **keywords):
    """Do nothing, as a replacement for a method."""


def patch(monkeypatch, owner, name, make):
    monkeypatch.setattr(owner, name, make(getattr(owner, name)))


def after(extra):
    """Return a patch that calls the original method and then ``extra``."""

    def make(original):
        def method(self, *arguments, **keywords):
            result = original(self, *arguments, **keywords)
            extra(self, *arguments)
            return result

        return method

    return make


def notices(name, break_it, monkeypatch, detector="memberlist", profile="lan"):
    """Run the scenario on a broken engine with one checker and return the violation count."""
    chapters = break_it(monkeypatch)
    story = Story(BY_NAME[name], detector=detector, profile=profile)
    parts = {
        "wait": lambda: story.settle(300.0),
        "rest": lambda: story.settle(30.0),
        "time": lambda: story.simulation.run(60.0),
        "misled": lambda: ask_misled(story.simulation, "a", "b", "c"),
        "stranger": lambda: ask_as_a_stranger(story.simulation, "a"),
    }
    with contextlib.suppress(*TOLERATED_ERRORS):
        for chapter in chapters.split():
            parts.get(chapter, getattr(story, chapter, None))()
    assert story.findings.checked[name] >= story.findings.counts[name]
    return story.findings.counts[name]
