"""A draining member serves its own process. In virtual time."""

from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import QuestionRefusedError

TAG = "role=worker"
DRAIN = 8


def register(member):
    @member.answers("sleep")
    async def sleep(question):
        await trio.sleep(float(question.payload or 0))
        return member.local.name.encode()


@pytest.fixture
async def members(gossip_network):
    options = {"tags": {"role": "worker"}, "drain_timeout": DRAIN}
    async with gossip_network.clusters("a", "b", **options) as found:
        for each in found:
            register(each)
        await trio.sleep(1)
        yield found


def calls_of(member):
    key = next(k for k in map(str, range(99)) if member.owners(k)[0].name == member.local.name)
    return {
        "by name": partial(member.ask, member.local.name, "sleep"),
        "any": partial(member.ask_any, TAG, "sleep"),
        "waiting": partial(member.ask_any, TAG, "sleep", wait=True),
        "owner": partial(member.ask_owner, key, "sleep"),
    }


KINDS = ["by name", "any", "waiting", "owner"]


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
async def test_its_own_calls_are_served_when_all_members_drain(members, kind):
    a, b = members
    call = calls_of(a)[kind]
    for each in members:
        await driver_of(each).features.draining.finish_work()
    with trio.fail_after(DRAIN):
        assert [await call() for _ in range(3)] == [b"a"] * 3
    with pytest.raises(QuestionRefusedError, match="it is leaving"):
        await b.ask("a", "sleep")


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS[1:])
async def test_it_prefers_a_member_that_stays(members, kind):
    a, _ = members
    call = calls_of(a)[kind]
    await driver_of(a).features.draining.finish_work()
    assert [await call() for _ in range(6)] == [b"b"] * 6


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("head_start", [1e-6, 0.1])
async def test_a_call_from_before_the_drain_is_answered(members, nursery, kind, head_start):
    a, _ = members
    call, answers = calls_of(a)[kind], []

    async def make_call():
        answers.append(await call(b"2"))

    nursery.start_soon(make_call)
    await trio.sleep(head_start)
    await a.leave()
    assert answers


async def test_a_run_finishes_its_calls(gossip_network, caplog):
    answers, begun = [], trio.Event()

    async def bill():
        begun.set()
        for _ in range(10):
            answers.append(await a.ask_any(TAG, "sleep", b"0.2"))

    async with gossip_network.clusters("a", tags={"role": "worker"}) as (a,):
        register(a)
        a.add_every("billing", 60, bill)
        await begun.wait()
        await a.leave()
    assert (len(answers), caplog.text.count("cut off")) == (10, 0)


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
async def test_calls_that_keep_coming_do_not_prolong_the_drain(members, nursery, kind):
    a, b = members
    call = calls_of(a)[kind]
    await b.leave()

    async def keep_calling():
        while True:
            await call(b"0.3")

    for _ in range(3):
        nursery.start_soon(keep_calling)
        await trio.sleep(0.1)
    with trio.fail_after(1):
        await driver_of(a).features.draining.finish_work()
    nursery.cancel_scope.cancel()
