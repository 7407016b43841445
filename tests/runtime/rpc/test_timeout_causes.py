"""A waiting call that times out says why no member has taken it, unless a worker is just busy."""

import asyncio
from contextlib import suppress

import pytest
import trio

from trio_gossip import CallTimeoutError, open_member, start_member

WORKER = {"role": "worker"}
PLAIN = "the call 'work' did not end within 8 s"
NO_MEMBER = ": no live member has the tag 'role=worker'"
NO_HANDLER = (
    ": no member with the tag 'role=worker' had this handler when asked,"
    " and any that has added it since is busy"
)


async def hang(_question):
    await trio.sleep_forever()


async def occupy(caller, name="work"):
    with suppress(CallTimeoutError):
        await caller.ask_any("role=worker", name, wait=True, timeout=30)


async def time_out(caller, meanwhile=None, tag="role=worker"):
    """Return the message of a waiting call, halfway through which ``meanwhile`` is called."""
    async with trio.open_nursery() as nursery:
        if meanwhile is not None:
            nursery.start_soon(call_later, meanwhile)
        with pytest.raises(CallTimeoutError) as caught:
            await caller.ask_any(tag, "work", wait=True, timeout=8)
    assert type(caught.value) is CallTimeoutError
    return str(caught.value)


async def call_later(function):
    await trio.sleep(4)
    function()


async def test_a_timeout_names_the_missing_tag_or_handler(gossip_network):
    async with gossip_network.clusters("a", "w") as (a, w):
        assert await time_out(a) == PLAIN + NO_MEMBER
        w.update_tags(WORKER)
        await gossip_network.run_for(3)
        assert await time_out(a) == PLAIN + NO_HANDLER
        assert await time_out(a, tag={}) == PLAIN + NO_HANDLER.replace(
            " with the tag 'role=worker'", ""
        )
        assert await time_out(a, lambda: w.update_tags({"role": "other"})) == PLAIN + NO_MEMBER


async def test_a_busy_worker_beside_one_without_the_handler_gives_no_cause(gossip_network):
    async with gossip_network.clusters("a", "v", "w") as (a, v, w), trio.open_nursery() as nursery:
        v.update_tags(WORKER)
        w.update_tags(WORKER)
        w.answers("work", limit=1)(hang)
        nursery.start_soon(occupy, w)
        await gossip_network.run_for(3)
        assert await time_out(a) == PLAIN


async def test_a_busy_worker_that_gets_the_tag_during_the_wait_gives_no_cause(gossip_network):
    async with gossip_network.clusters("a", "w") as (a, w), trio.open_nursery() as nursery:
        w.answers("work", limit=1)(hang)
        nursery.start_soon(occupy, w)
        assert await time_out(a, lambda: w.update_tags(WORKER)) == PLAIN


@pytest.mark.parametrize(
    ("added", "expected"), [("work", PLAIN), ("other", PLAIN + NO_HANDLER)], ids=["same", "other"]
)
async def test_a_slot_for_an_earlier_call_shows_that_its_handler_has_come(
    gossip_network, added, expected
):
    async with gossip_network.clusters("a", "w") as (a, w), trio.open_nursery() as nursery:
        w.update_tags(WORKER)
        await gossip_network.run_for(3)
        nursery.start_soon(occupy, a, added)
        await gossip_network.run_for(1)
        assert await time_out(a, lambda: w.answers(added, limit=1)(hang)) == expected


async def test_a_worker_that_adds_the_handler_and_is_slow_is_only_named(gossip_network):
    async with gossip_network.clusters("a", "w") as (a, w):
        w.update_tags(WORKER)
        await gossip_network.run_for(3)
        assert await time_out(a, lambda: w.answers("work")(hang)) == f"w: {PLAIN}"


async def test_a_worker_that_takes_the_call_and_then_drops_its_tag_is_only_named(gossip_network):
    async with gossip_network.clusters("a", "w") as (a, w):

        @w.answers("work")
        async def work(question):
            w.update_tags({"role": "other"})
            await hang(question)

        assert await time_out(a, lambda: w.update_tags(WORKER)) == f"w: {PLAIN}"


async def test_a_refusal_does_not_count_against_the_next_process_of_a_member(gossip_network):
    async def restart(task_status):
        async with gossip_network.cluster("w", join=["a"], tags=WORKER):
            await gossip_network.run_for(3)
            task_status.started()
            await trio.sleep(1)
        async with gossip_network.cluster("w", join=["a"]) as w, trio.open_nursery() as nursery:
            w.answers("work", limit=1)(hang)
            nursery.start_soon(occupy, w)
            await trio.sleep(0.1)
            w.update_tags(WORKER)

    async with gossip_network.cluster("a") as a, trio.open_nursery() as nursery:
        await nursery.start(restart)
        assert await time_out(a) == PLAIN


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize(("tags", "cause"), [({}, NO_MEMBER), (WORKER, NO_HANDLER)])
def test_asyncio_and_threads_name_the_cause(monkeypatch, tags, cause):
    monkeypatch.setattr("trio_gossip._runtime.rpc.server.STARTUP_SECONDS", 0)

    async def main():
        async with open_member("a", "127.0.0.1:0", tags=tags) as a:
            await a.ask_any("role=worker", "work", wait=True, timeout=1)

    with pytest.raises(CallTimeoutError, match=f"{cause}$"):
        asyncio.run(main())
    with (
        start_member("a", "127.0.0.1:0", tags=tags) as a,
        pytest.raises(CallTimeoutError, match=f"{cause}$"),
    ):
        a.ask_any("role=worker", "work", wait=True, timeout=1)
