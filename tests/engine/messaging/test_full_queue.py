"""A member warns when its full queue drops a broadcast that may not have spread."""

import pytest

from tests.engine.bench import Bench, settled
from tests.engine.messaging.fetches import LONG
from trio_gossip.codec.messages import Broadcast
from trio_gossip.engine import Remark


@pytest.mark.parametrize("payload", [b"x", LONG], ids=["plain", "long"])
@pytest.mark.parametrize(("peers", "warnings"), [("", 0), ("a", 1)])
def test_only_a_member_with_peers_warns_of_a_dropped_broadcast(payload, peers, warnings):
    bench = Bench(broadcast_queue_max=1)
    bench.know(*peers)
    bench.do("broadcast", payload)
    bench.do("broadcast", payload)
    assert bench.count("broadcast_dropped") == 1
    assert sum(isinstance(output, Remark) for output in bench.outputs) == warnings


def test_a_member_that_only_forwards_warns_too():
    bench = settled("a", "b", broadcast_queue_max=1)
    outputs = bench.receive("a", Broadcast("a", 1, 1, b"x"), Broadcast("a", 1, 2, b"y"))
    (remark,) = [output for output in outputs if isinstance(output, Remark)]
    assert "drops broadcasts" in remark.text


@pytest.mark.long
async def test_an_overlong_burst_gets_one_warning_with_the_remedies(gossip_network, caplog):
    async with gossip_network.clusters("a", "b", broadcast_queue_max=10) as (a, b):
        with b.events():
            for _ in range(50):
                a.broadcast(b"x")
            await gossip_network.run_for(5)
    (warning,) = [record.message for record in caplog.records if record.levelname == "WARNING"]
    assert "broadcast_burst" in warning
    assert "topic" in warning
