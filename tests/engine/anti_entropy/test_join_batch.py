"""Batching of announcements when many members join at the same time."""

import pytest

from tests.engine.bench import alive, settled
from trio_gossip._model.events import MemberFailed
from trio_gossip.codec.messages import Alive, BucketSums
from trio_gossip.engine import OpenExchange
from trio_gossip.engine._anti_entropy.join_batch import ANNOUNCED_IN_A_ROW, COMPARE_SECONDS
from trio_gossip.engine._turn.health import MEMBER_STREAK
from trio_gossip.testing import Simulation
from trio_gossip.testing.checkers.inside import context_of


def learn(made, number):
    """Receive ``number`` new members from one peer; return the length of the gossip queue."""
    made.receive("a", *(alive(f"new{each}") for each in range(number)))
    return len(made.engine._context.queue.membership)


def test_a_few_are_told_and_a_crowd_is_left_to_comparing():
    made = settled("a", "b")
    told = len(made.engine._context.queue.membership)
    assert learn(made, 40) == told + ANNOUNCED_IN_A_ROW
    made.clear()
    made.wait(2 * COMPARE_SECONDS)
    [packet] = [sent for sent in made.sent if type(sent.messages[-1]) is BucketSums]
    assert type(packet.messages[0]) is Alive, "who does not know us would not answer"
    assert packet.messages[0].name == "me"
    made.clear()
    made.wait(4 * COMPARE_SECONDS)
    assert not made.messages(BucketSums), "there was no news since"


@pytest.mark.parametrize("setting", [{"summaries": False}, {"exchange": "push"}])
def test_where_comparing_does_not_bring_them_all_are_told(setting):
    made = settled("a", "b", **setting)
    told = len(made.engine._context.queue.membership)
    assert learn(made, 40) == told + 40


def test_whom_no_datagrams_reach_is_told_by_stream():
    made = settled("a")
    learn(made, 40)
    for entry in made.engine._context.table:
        for _ in range(MEMBER_STREAK):
            made.engine._context.paths.answered(entry.member.name, by_stream=True)
    made.clear()
    made.wait(2 * COMPARE_SECONDS)
    assert not made.messages(BucketSums)
    assert any(isinstance(output, OpenExchange) for output in made.outputs)


def test_a_process_that_is_late_compares_later():
    made = settled("a")
    learn(made, 40)
    made.engine._context.eager_not_before = made.now + 2.0
    made.clear()
    made.wait(1.9)
    assert not made.messages(BucketSums)
    made.wait(2 * COMPARE_SECONDS)
    assert made.messages(BucketSums)


@pytest.mark.long
@pytest.mark.parametrize("loss", [0.0, 0.1])
def test_all_start_at_once_and_hear_of_each_other_about_once(loss):
    names = [f"n{number}" for number in range(100)]
    world = Simulation(1, loss=loss)
    for name in names:
        world.start(name)
        if name != "n0":
            world.join(name, "n0")
    assert world.run_until(world.agree, 10.0)
    world.run(5.0)
    assert not any(process.seen(MemberFailed) for process in world.processes.values())
    again = sum(context_of(each).counters["alive_stale"] for each in world.processes.values())
    assert again / len(names) < 3 * len(names), "told one by one it would be twelve times"
