"""Fuzz target for Serf's messages, push/pull state and key query responses."""

import math

from tests.fuzz.sealed import KEYS
from tests.fuzz.steps import read_steps, timed
from tests.services.hosts import Hosts
from trio_gossip._util.messagepack import write_map
from trio_gossip.services._keys.service import KeyCommand
from trio_gossip.services._keys.wire import KeyOperation
from trio_gossip.services._serf.keys import SerfKeys
from trio_gossip.services._serf.service import Serf
from trio_gossip.services._serf.wire import RESPONSE, read_untrusted
from trio_gossip_transports._keyring.keyring import KEYS_MAX, Keyring
from trio_gossip_transports._keyring.store import KeyringStore

ME, OTHER = "127.0.0.1", "127.0.0.2"


def serf_members(data):
    """Feed input from Serf members.

    The op selects whether the chunk is a message (0), a state (1), or the response to a query for a
    member's keys (2).
    """
    hosts = Hosts()
    serf = Serf()
    hosts.attach(ME, serf)
    hosts.attach(OTHER, Serf())
    host = hosts.hosts[ME]
    ring = Keyring(KEYS[:2])
    keys = SerfKeys(serf, KeyringStore(ring, str))
    keys.attach(host)
    for number, (op, chunk) in enumerate(read_steps(data)):
        if op % 3 == 0:
            timed(serf.news_untrusted, chunk, OTHER)
        elif op % 3 == 1:
            serf.merge_untrusted(chunk)
            while host.deadline <= hosts.now:
                host.deadline = math.inf
                timed(serf.handle_timeout)
        else:
            host.broadcasts.clear()
            keys.call(KeyCommand(KeyOperation.LIST), number)
            (query,) = map(read_untrusted, host.broadcasts.values())
            response = {"LTime": query.time, "ID": query.number, "From": OTHER, "Payload": chunk}
            timed(serf.news_untrusted, write_map(RESPONSE, **response), OTHER)
        assert 1 <= len(ring.list()) <= KEYS_MAX
        assert all(len(message) <= host.room for message in host.broadcasts.values())
        hosts.now += 1.0
