"""The RPC connections between a real member and its scripted peers."""

from trio.testing import wait_all_tasks_blocked

from trio_gossip.codec._services import QUESTIONS_SERVICE
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._rpc.channel import encode_life


async def connect(peer, *, reads=True):
    """Open a connection from a peer, and return its end."""
    return await peer.open(QUESTIONS_SERVICE, encode_life(peer.member.life), reads=reads)


def connections_to(peer):
    """Return the peer's end of each connection that the member has opened to it."""
    return peer.streams_of(QUESTIONS_SERVICE)


async def accept(peer):
    """Accept the member's latest connection to a peer, and return the peer's end."""
    await wait_all_tasks_blocked()
    far = connections_to(peer)[-1]
    await far.send(ServiceAnswer(encode_life(peer.member.life)))
    return far


def outcomes_counted(me):
    """Return the counters of the calls that the member has served or refused."""
    return {name: count for name, count in me.counters.items() if name.startswith("asked_")}
