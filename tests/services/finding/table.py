"""A member table without an engine, and the values that the tests of finding share."""

import errno

from trio_gossip import Address, Member, MemberState, PeerUnreachableError, RemoteProtocolError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import OTHER_CLUSTER, refusal_error
from trio_gossip._model.seeds import member_ports
from trio_gossip.codec._beacon import Beacon, Kinship, token_of
from trio_gossip.services._finding.peers import Peers

HERE = "10.0.0.1"
SEED = "10.0.0.2"
ELSEWHERE = "10.0.0.3"
LOOPBACK = "127.0.0.1"
FIRST, SECOND, THIRD = member_ports()[:3]
SIGNPOST = 99

CLOSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
TIMEOUT = PeerUnreachableError("timed out")
WRONG_KEY = RemoteProtocolError("wrong key")
WRONG_CLUSTER = refusal_error("wrong cluster", RefusalReason.NOT_ADMITTED, OTHER_CLUSTER)


class Table:
    """The members that "me" knows, whose host is ``HERE``."""

    def __init__(self, cluster_id=b"shop"):
        self.cluster_id = cluster_id
        self.version = 0
        self.is_isolated = False
        self._members = {}
        self.put("me", HERE)

    @property
    def local(self):
        return self._members["me"]

    @property
    def active(self):
        return len(self.members())

    def members(self):
        return [member for member in self._members.values() if member.is_active]

    def put(self, name, host, port=FIRST, state=MemberState.ALIVE):
        """Add or replace a member, and return it."""
        self._members[name] = Member(name, Address(host, port), state, 1)
        self.version += 1
        return self._members[name]


def is_loopback(host):
    return host == LOOPBACK


def knowing(cluster_id=b"shop", **hosts_by_name):
    """Return the peers of a member that knows these others, each on its host's second port."""
    peers = Peers(Table(cluster_id), listens_on=is_loopback, is_local=is_loopback)
    for name, host in hosts_by_name.items():
        peers.update(peers.table.put(name, host, SECOND))
    return peers


def beacon_of(name, **changes):
    """Return the beacon of a member of this cluster that has been ready for five seconds."""
    return Beacon(Kinship.SAME, True, token_of(name, 0), 5000)._replace(**changes)
