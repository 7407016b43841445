"""Both ends of the RPC protocol, without I/O, checked by the rules of the fuzz target."""

import random

import pytest

from tests.fuzz.rpc import PAYLOAD_MAX, World, rpc_calls
from tests.fuzz.steps import STEPS_MAX, step
from trio_gossip import QuestionRefusedError
from trio_gossip._model.failures import RefusalReason
from trio_gossip.services._rpc.channel import CHUNK_BYTES
from trio_gossip.services._rpc.slots import HELD_PAYLOADS

HONEST = (8, 2, 5, 16, 1, 1, 0, 0)
HOSTILE = (8, 2, 5, 16, 1, 0, 6, 1)


def play_history(seed, weights):
    rng = random.Random(seed)
    steps = (
        step(action | rng.randrange(32) << 3, rng.randbytes(rng.choice((0, 3, 3, 5))))
        for action in rng.choices(range(8), weights, k=STEPS_MAX)
    )
    rpc_calls(b"".join(steps))


@pytest.mark.history(38, quick=1)
@pytest.mark.parametrize("weights", [HONEST, HOSTILE], ids=["honest", "hostile"])
def test_every_call_ends_once_and_frees_its_resources(gossip_seed, weights):
    for seed in range(4 * gossip_seed, 4 * gossip_seed + 4):
        play_history(seed, weights)


@pytest.mark.parametrize(
    ("found", "weights"),
    [(7196686730075, HONEST), (7196683847409, HOSTILE), (1000000277, HONEST), (1000001133, HONEST)],
    ids=["partial request", "three partial requests", "second grant", "paused stream"],
)
def test_histories_that_cut_granted_requests_leave_no_slot_taken(found, weights):
    play_history(found, weights)


def test_a_request_that_crosses_a_cut_and_a_rejoin_is_withdrawn():
    world = World()
    link = world.links[0]
    link.deliver(to_server=False)
    link.call("many", 8, 0, 0)  # its handler outlasts the cut, and so keeps the connection open
    link.call("one", 8, 0, 2)
    link.deliver(to_server=True)
    link.deliver(to_server=False)  # the grant
    world.slots.set_closed(True)
    world.slots.cut_calls()
    world.slots.set_closed(False)
    link.deliver(to_server=True)
    _, crossed = link.server.running
    assert not crossed.is_cancelled
    link.deliver(to_server=False)
    link.deliver(to_server=True)
    assert crossed.is_cancelled


@pytest.mark.parametrize("size", [1, CHUNK_BYTES + 1])
def test_a_call_is_unfinished_until_its_last_batch_is_written(size):
    link = World().links[0]
    link.deliver(to_server=False)
    link.call("one", 0, 0, 0)
    link.deliver(to_server=True)
    link.finish(0, size)
    while link.server.has_data:
        link.server.data_to_send()
    link.server.is_writing = True
    assert link.server.unfinished == 1
    link.server.is_writing = False
    assert link.server.unfinished == 0


def accepted_links():
    links = World().links
    for link in links:
        link.deliver(to_server=False)
    return links


def test_only_a_call_that_was_sent_may_have_begun_when_its_connection_breaks():
    link, _ = accepted_links()
    link.call("many", 8, 0, 0)
    link.deliver(to_server=True)
    link.call("many", 8, 0, 0)
    link.close()
    assert [error.may_have_begun for error in link.results.values()] == [True, False]


def test_a_request_that_crosses_the_refusal_of_its_connection_is_not_started():
    link, _ = accepted_links()
    link.server.dismiss(RefusalReason.LEAVING, "it is idle")
    link.call("one", 8, 0, 0)
    link.deliver(to_server=True)
    link.deliver(to_server=False)
    assert not link.started
    assert [type(error) for error in link.results.values()] == [QuestionRefusedError]


def test_one_caller_cannot_take_the_memory_that_another_needs():
    greedy, other = accepted_links()
    for link in [greedy] * HELD_PAYLOADS + [other]:
        link.call("many", PAYLOAD_MAX, 0, 0)
        while link.deliver(to_server=True):
            pass
    assert (len(greedy.started), len(other.started)) == (HELD_PAYLOADS // 2, 1)
