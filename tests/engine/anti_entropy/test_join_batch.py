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


def test_a_mass_join_gossips_a_few_members_and_starts_a_comparison():
    made = settled("a", "b")
    queued = len(made.engine._context.queue.membership)
    assert learn(made, 40) == queued + ANNOUNCED_IN_A_ROW
    made.clear()
    made.wait(2 * COMPARE_SECONDS)
    [packet] = [sent for sent in made.sent if type(sent.messages[-1]) is BucketSums]
    assert type(packet.messages[0]) is Alive, "our claim must come first: peers ignore strangers"
    assert packet.messages[0].name == "me"
    made.clear()
    made.wait(4 * COMPARE_SECONDS)
    assert not made.messages(BucketSums), "an unchanged table must not be compared again"


@pytest.mark.parametrize("setting", [{"summaries": False}, {"exchange": "push"}])
def test_every_join_is_gossiped_when_comparisons_are_disabled(setting):
    made = settled("a", "b", **setting)
    queued = len(made.engine._context.queue.membership)
    assert learn(made, 40) == queued + 40


def test_a_batch_uses_a_stream_when_datagrams_reach_no_peer():
    made = settled("a")
    learn(made, 40)
    for entry in made.engine._context.table:
        for _ in range(MEMBER_STREAK):
            made.engine._context.paths.answered(entry.member.name, by_stream=True)
    made.clear()
    made.wait(2 * COMPARE_SECONDS)
    assert not made.messages(BucketSums)
    assert any(isinstance(output, OpenExchange) for output in made.outputs)


@pytest.mark.long
def test_a_lagging_process_postpones_the_comparison_while_its_table_grows():
    made = settled("a")
    learn(made, 40)
    made.engine._context.eager_not_before = made.now + 60.0
    made.clear()
    for number in range(20):
        made.receive("a", alive(f"later{number}"))
        made.wait(0.1)
    assert not made.messages(BucketSums)
    made.wait(2 * COMPARE_SECONDS)
    assert made.messages(BucketSums)


def test_a_process_that_keeps_up_compares_while_its_table_grows():
    made = settled("a")
    learn(made, 40)
    for number in range(10):
        made.receive("a", alive(f"later{number}"))
        made.wait(0.1)
    assert made.messages(BucketSums)


@pytest.mark.long
@pytest.mark.parametrize("loss", [0.0, 0.1])
def test_a_simultaneous_start_converges_with_few_redundant_updates(loss):
    names = [f"n{number}" for number in range(60)]
    world = Simulation(1, loss=loss)
    for name in names:
        world.start(name)
        if name != "n0":
            world.join(name, "n0")
    assert world.run_until(world.agree, 10.0)
    world.run(5.0)
    assert not any(process.seen(MemberFailed) for process in world.processes.values())
    redundant = sum(context_of(each).counters["alive_stale"] for each in world.processes.values())
    assert redundant / len(names) < 3 * len(names), "gossiping each join would give a factor of 12"
