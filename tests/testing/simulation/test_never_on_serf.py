"""Tests that we never send anything that harms a Serf agent.

Nothing may make an agent forget a live member or declare it dead, treat all later updates as stale,
or respond to unknown peers. Traffic is parsed without our codec.
"""

import msgpack
import pytest

from tests.testing.simulation.go_member import COMPOUND, DEAD, NAMES, USER, GoMember
from trio_gossip.codec._services import SERF_SERVICE
from trio_gossip.services._serf.events import Announce
from trio_gossip.services._serf.queries import Ask
from trio_gossip.testing import Simulation

LEAVE, JOIN, EVENT, QUERY, RESPONSE, RELAY = 0, 1, 3, 4, 5, 9
CLOCKS = {LEAVE: "members", JOIN: "members", EVENT: "events", QUERY: "queries"}
LEAD = 0.4
"""Minimum time between Serf's leave intent and memberlist's leave message.

An agent that receives the leave message first shows the member as failed.
"""


class Agent(GoMember):
    """A ``GoMember`` that also parses the content of user messages.

    Attributes:
        by_clock: The distinct messages seen, by clock.
        leaves: The time at which each member first announced that it is leaving.
    """

    def __init__(self, simulation):
        super().__init__(simulation)
        self.by_clock = {"members": set(), "events": set(), "queries": set()}
        self.leaves = {}
        self.sender = ""

    def turned(self, process, outputs):
        self.sender = process.name
        super().turned(process, outputs)

    def packet(self, data):
        super().packet(data)
        if data[0] == USER:
            self.serf(data[1], data[2:])
        elif data[0] == DEAD:
            found = msgpack.unpackb(data[1:])
            if found["Node"] == found["From"]:
                assert self.simulation.now >= self.leaves[found["Node"]] + LEAD

    def serf(self, kind, data):
        self.sent_counts["serf", kind] += 1
        if kind == RELAY:
            return
        found = msgpack.unpackb(data, unicode_errors="replace")
        if kind in CLOCKS:
            seen = self.by_clock[CLOCKS[kind]]
            seen.add(data)
            assert found["LTime"] <= len(seen), "an inflated LTime makes later updates stale"
        if kind == LEAVE:
            assert found["Prune"] is False
            if found["Node"] not in self.leaves:
                assert found["Node"] == self.sender, "a member may announce only its own leave"
                self.leaves[found["Node"]] = self.simulation.now
        assert len(data) < {EVENT: 512, QUERY: 1024, RESPONSE: 1024}.get(kind, 400)


@pytest.mark.history(3, quick=0)
def test_all_traffic_sent_under_faults_is_safe_for_serf_agents(gossip_seed):
    simulation = Simulation(gossip_seed, loss=0.1, duplicate=0.05)
    agent = Agent(simulation)
    for name in NAMES:
        simulation.start(name, wire="serf")
        if name != NAMES[0]:
            simulation.join(name, NAMES[0])
    assert simulation.run_until(simulation.agree, 60.0)

    def call(name, command):
        process = simulation.processes[name]
        simulation._submit_command(process, process.engine.call_service, SERF_SERVICE, command)

    for number in range(60):
        call(NAMES[number % 3], Announce("deploy", b"%d" % number))
        call(NAMES[number % 3], Ask("load", b"", tuple(NAMES), 3.0, lambda *_: None))
        simulation.run(0.1)
    simulation.crash(NAMES[4])
    simulation.pause(NAMES[3])
    simulation.run(20.0)
    simulation.resume(NAMES[3])
    simulation.run(30.0)
    for name in NAMES[5], NAMES[1]:
        simulation.leave(name)
        simulation.run(30.0)
    kinds = {("serf", kind) for kind in (LEAVE, JOIN, EVENT, QUERY, RESPONSE)}
    assert {*kinds, COMPOUND} <= set(agent.sent_counts)
    assert set(agent.leaves) == {NAMES[5], NAMES[1]}
