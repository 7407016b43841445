"""Tests that the story tells of every kind of call that no member matches."""

from __future__ import annotations

import pytest

from tests.testing.kit.test_story import NETWORKS, story
from trio_gossip import CallTimeoutError, MemberGoneError, QuestionRefusedError

pytestmark = [pytest.mark.long, NETWORKS]

NO_MEMBER = "a finds no member for its call of 'pay'"


def calls_told(kind, call):
    network = kind()

    async def pay(_):
        return b""

    async def main():
        async with network.clusters("a") as (a,):
            a.answers("pay", limit=1)(pay)
            await call(a)

    network.run(main)
    return story(network, "call")


async def read(block):
    async with block as items:
        return [item async for item in items]


@pytest.mark.parametrize("is_stream", [False, True])
def test_a_call_that_fails_for_want_of_a_member_says_so(kind, is_stream):
    async def call(a):
        async def ask(variant, target, **options):
            if is_stream:
                await read(getattr(a, f"stream{variant}")(target, "pay", **options))
            else:
                await getattr(a, f"ask{variant}")(target, "pay", **options)

        with pytest.raises(QuestionRefusedError):
            await ask("_any", "role=bank")
        with pytest.raises(QuestionRefusedError):
            await ask("_owner", "key", tag="role=bank")
        with pytest.raises(MemberGoneError):
            await ask("", "bank")
        with pytest.raises(CallTimeoutError):
            await ask("_any", "role=bank", wait=True, timeout=1)

    assert calls_told(kind, call) == [
        NO_MEMBER,
        NO_MEMBER,
        f"{NO_MEMBER}: it is unknown or gone",
        f"{NO_MEMBER}, and waits for one",
        "a times out waiting for 'pay'",
    ]


def test_ask_all_says_that_it_has_nobody_to_ask(kind):
    async def call(a):
        assert await read(a.ask_all("role=bank", "pay")) == []
        assert await read(a.ask_all({}, "pay")) == [("a", b"")]

    assert calls_told(kind, call) == [
        "a finds no member for ask_all: none that is alive has the tag 'role=bank'",
        "a calls 'pay' on a",
        "a gets the answer of 'pay' on a",
    ]


def test_a_call_that_waits_at_a_matching_member_has_found_one(kind):
    async def call(a):
        with pytest.raises(CallTimeoutError):
            await a.ask_any({}, "unknown", wait=True, timeout=1)

    told = calls_told(kind, call)
    assert "a waits for a slot of 'unknown' on a" in told
    assert not any("finds no member" in line for line in told)
