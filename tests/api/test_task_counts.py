"""Whatever a program adds and removes again, or opens and closes, leaves no task behind."""

from collections import Counter

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from trio_gossip import AnswerError, CallTimeoutError

REPEATS = 2


async def forever(*_):
    await trio.sleep_forever()


async def endless(_):
    yield b"item"
    await trio.sleep_forever()


async def done(*_):
    pass


async def broken(*_):
    raise ValueError("broken")


async def remove_soon(job):
    await trio.sleep(0.01)
    job.remove()


async def remove_at_once(job):
    job.remove()


async def cancel_soon(call):
    with trio.move_on_after(0.01):
        await call


async def hold(block):
    with block:
        await trio.sleep(0.01)


async def read_until_cancelled(iterator):
    with iterator, trio.move_on_after(0.01):
        async for _ in iterator:
            pass


async def read_one(block):
    async with block as items:
        await anext(items)


async def leave_unread(block):
    async with block:
        await trio.sleep(0.01)


async def expect(error, call):
    with pytest.raises(error):
        await call


async def add_and_discard_topic(a):
    with a.subscribe("news") as messages:
        messages.add("sport")
        a.publish("sport", b"goal")
        await anext(messages)
        messages.discard("sport")
    await a.flush_topics()


async def set_and_delete(keys):
    keys.set("key", b"value")
    await trio.sleep(0.01)
    keys.delete("key")


async def tag_and_untag(a):
    a.update_tags({"zone": "1"})
    a.update_tags({"zone": None})


async def run_and_forget(a):
    await a.run_once("once", done)
    await a.forget_job("once")


async def add_and_trigger(a):
    job = a.add_every("job", 3600, done)
    await wait_all_tasks_blocked()
    await a.trigger_job("job")
    job.remove()


async def fail_to_replicate(a):
    def snapshot():
        raise ValueError("no snapshot")

    with pytest.raises(ValueError, match="no snapshot"):
        await a.replicate("words", snapshot=snapshot, merge=len)


async def leave_and_join(a):
    seeds = [member.address for member in a.members() if member.name != "a"]
    await a.leave()
    await a.join(seeds)


CYCLES = {
    "add_cron": lambda a, _: remove_soon(a.add_cron("job", "0 3 * * *", forever)),
    "add_every": lambda a, _: remove_soon(a.add_every("job", 0.004, forever)),
    "add_singleton": lambda a, _: remove_soon(a.add_singleton("job", forever)),
    "add_singleton, raising": lambda a, _: remove_soon(a.add_singleton("job", broken)),
    "add_singleton, unstarted": lambda a, _: remove_at_once(a.add_singleton("job", forever)),
    "run_cron": lambda a, _: cancel_soon(a.run_cron("job", "0 3 * * *", forever)),
    "run_every": lambda a, _: cancel_soon(a.run_every("job", 0.004, forever, timeout=60)),
    "run_while_owner": lambda a, _: cancel_soon(a.run_while_owner("job", forever)),
    "run_once": lambda a, _: run_and_forget(a),
    "trigger_job": lambda a, _: add_and_trigger(a),
    "events": lambda a, _: read_until_cancelled(a.events()),
    "wait_member": lambda a, _: cancel_soon(a.wait_member("nobody")),
    "update_tags": lambda a, _: tag_and_untag(a),
    "subscribe": lambda a, _: add_and_discard_topic(a),
    "presence.enter": lambda a, _: hold(a.presence.enter("room", "who")),
    "presence.changes": lambda a, _: read_until_cancelled(a.presence.changes("room")),
    "state.set": lambda a, _: set_and_delete(a.state),
    "state.changes": lambda a, _: read_until_cancelled(a.state.changes()),
    "shared.set": lambda a, _: set_and_delete(a.shared),
    "shared.changes": lambda a, _: read_until_cancelled(a.shared.changes()),
    "expiring.set": lambda a, _: set_and_delete(a.expiring("map", ttl=60)),
    "expiring.changes": lambda a, _: read_until_cancelled(a.expiring("map", ttl=60).changes()),
    "replicate": lambda a, _: fail_to_replicate(a),
    "ask": lambda a, peer: a.ask(peer, "done", timeout=60),
    "ask, raising": lambda a, peer: expect(AnswerError, a.ask(peer, "broken")),
    "ask, cancelled": lambda a, peer: cancel_soon(a.ask(peer, "forever")),
    "ask, timed out": lambda a, peer: expect(
        CallTimeoutError, a.ask(peer, "forever", timeout=0.01)
    ),
    "ask_any": lambda a, _: cancel_soon(a.ask_any("role=nobody", "done", wait=True)),
    "ask_owner": lambda a, _: cancel_soon(a.ask_owner("key", "forever")),
    "ask_all": lambda a, _: leave_unread(a.ask_all({}, "forever")),
    "stream": lambda a, peer: read_one(a.stream(peer, "endless")),
    "stream, unread": lambda a, peer: leave_unread(a.stream(peer, "endless")),
    "leave": lambda a, _: leave_and_join(a),
}
"""Functions that take the member "a" and the name of the member that it calls."""


def count_tasks():
    """Return the number of tasks in this run of trio, by their names."""
    counts = Counter()
    tasks = [trio.lowlevel.current_root_task()]
    while tasks:
        task = tasks.pop()
        counts[task.name] += 1
        for nursery in task.child_nurseries:
            tasks.extend(nursery.child_tasks)
    return counts


@pytest.mark.parametrize(
    ("names", "settling_seconds"), [("a", 0.01), pytest.param("ab", 2, marks=pytest.mark.long)]
)
async def test_repeating_a_use_of_the_api_adds_no_task(world, names, settling_seconds):
    members = await world.cluster_of(names)
    for member in members:
        for handler in (forever, endless, done, broken):
            member.answers(handler.__name__)(handler)

    async def count_after(cycle):
        with trio.fail_after(60):
            await cycle(members[0], names[-1])
        await trio.sleep(settling_seconds)
        await wait_all_tasks_blocked()
        return count_tasks()

    added = {}
    for name, cycle in CYCLES.items():
        before = await count_after(cycle)  # a feature may start its own tasks at its first use
        for _ in range(REPEATS):
            after = await count_after(cycle)
        if after - before:
            added[name] = after - before
    assert added == {}
