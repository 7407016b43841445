"""The first lease of a member that is not the referee."""

import random

from trio_gossip import Address, Member, MemberState
from trio_gossip.services._quorum.lease import Lease


def test_a_first_ack_counts_although_its_member_has_left_a_moment_later():
    referee = Member("referee", Address("b", 7946), MemberState.ALIVE, 1)
    lease = Lease(["b"], 4.0, "a".__eq__, random.Random(0), 0.0)
    lease.looked_up("b", ["b"], 0.0)
    lease.set_peers([referee])
    lease.acked(referee, sent_at=0.0)
    lease.set_peers([])
    lease.advance(0.1)
    assert lease.ends_at == lease.seconds
