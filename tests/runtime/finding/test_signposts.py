"""Which of a host's processes holds the cluster's signpost."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from trio_gossip import Address
from trio_gossip._model.seeds import SIGNPOST_PORTS, member_ports
from trio_gossip._runtime.finding.signposts import Signpost


@pytest.mark.parametrize(("own_port", "count"), [(member_ports()[3], 1), (9000, 0)])
async def test_a_member_that_no_search_finds_leaves_the_signpost_to_its_neighbours(
    nursery, own_port, count
):
    taken = []

    def listen(port):
        taken.append(port)
        return nullcontext(trio.sleep_forever)

    transport = SimpleNamespace(local_address=Address("10.0.0.1", own_port))
    Signpost(transport, SimpleNamespace(listen=listen)).hold(SIGNPOST_PORTS[:2], nursery)
    assert len(taken) == count
