"""Packets are filled only as far as fits IPv6's minimum MTU, and a larger message travels alone."""

import pytest

from tests.engine.test_batches import queue_updates, resting
from trio_gossip import Config
from trio_gossip.codec._native.fields import cluster_mark
from trio_gossip.codec.messages import ServiceNews
from trio_gossip.engine._turn.outbox import fill_limit_for


@pytest.mark.parametrize(
    ("transport_limit", "setting", "expected"),
    [
        pytest.param(1400, 1400, 1232, id="plain"),
        pytest.param(1400 - 35, 1400, 1232 - 35, id="a keyring"),
        pytest.param(1400 - 257, 1400, 1232 - 257, id="the longest label"),
        pytest.param(1400 - 35, 1300, 1232 - 35, id="a slightly lower setting"),
        pytest.param(1400 - 35, 1150, 1150, id="a low setting"),
        pytest.param(8000, 8000, 8000, id="a raised setting"),
        pytest.param(900, 1400, 900, id="a small transport"),
    ],
)
def test_the_fill_limit_leaves_room_for_what_the_transport_adds(transport_limit, setting, expected):
    assert fill_limit_for(Config(name="a", packet_bytes_max=setting), transport_limit) == expected


def test_memberlists_packets_are_filled_to_their_limit():
    assert fill_limit_for(Config.lan(name="a", wire="memberlist"), 1400) == 1400


@pytest.mark.parametrize(("small", "large"), [(30, 1), (1, 20)])
def test_large_updates_travel_alone_and_take_turns_with_the_others(small, large):
    bench = resting(members=4)
    payloads = queue_updates(bench, small, size=100) + queue_updates(bench, large, size=1300)
    bench.wait(2.0)
    assert {message.payload for message in bench.messages(ServiceNews)} == set(payloads)
    packets = [sent for sent in bench.sent if isinstance(sent.messages[0], ServiceNews)]
    assert {sent.size > 1232 for sent in packets[:2]} == {False, True}
    for sent in bench.sent:
        if sent.size > 1232:
            assert [len(message.payload) for message in sent.messages] == [1300]


def test_updates_of_each_size_are_sent_after_adopting_a_cluster_name():
    bench = resting(members=4)
    bench.engine._context.adopt_cluster(cluster_mark("shop"), "n0")
    sizes = range(1210, 1230, 3)
    payloads = {payload for size in sizes for payload in queue_updates(bench, 1, size=size)}
    bench.wait(2.0)
    assert {message.payload for message in bench.messages(ServiceNews)} == payloads
    assert not bench.engine._context.outbox.fits(bytes(1400 - 2))
