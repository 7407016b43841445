"""Tests of engines that start as a converged cluster and share one base table."""

from __future__ import annotations

import attrs
import pytest

from tests.engine.clusters import states
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
)
from trio_gossip._model.members import MemberState
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Ack, Ping
from trio_gossip.testing import Observer, Process, Simulation
from trio_gossip.testing.simulation.sharing import TableBase

CODEC = NativeCodec()
NAMES = [f"n{number}" for number in range(20)]


def converged(seed: int = 1) -> tuple[Simulation, TableBase]:
    """Return a converged simulation and the base table that its members share."""
    simulation = Simulation(seed)
    processes = simulation.start_converged(NAMES)
    return simulation, processes[0].engine._context.table._base


def private_entries(process: Process) -> list[str]:
    return list(process.engine._context.table._entries)


class Kinds(Observer):
    """An observer that records the kinds of messages sent."""

    def __init__(self) -> None:
        self.kinds: set[type] = set()

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        self.kinds.update(map(type, CODEC.unpack_untrusted(data)))


@pytest.mark.long
def test_an_idle_cluster_only_probes_and_copies_no_shared_entries() -> None:
    world, _ = converged()
    world.run(10.0)  # each member discovers how it is reachable
    watched = Kinds()
    world.observe(watched)
    world.run(90.0)
    assert world.agree()
    assert watched.kinds == {Ping, Ack}
    for process in world.processes.values():
        statistics = process.engine.statistics()
        assert statistics.membership_queue == 0
        assert statistics.counters["sync_skipped"] > 0  # digests match, so no tables are sent
        assert [event.member.name for _, event in process.events] == [process.name]
        assert process.engine.version == 1
        assert private_entries(process) == [process.name]


@pytest.mark.long
def test_all_members_detect_a_crash_and_later_reap_the_member() -> None:
    world, base = converged()
    world.run(3.0)
    world.crash("n7")

    def known() -> bool:
        return states(world, "n7") == {"failed"}

    assert world.run_until(known, 30.0)
    for process in world.processes.values():
        assert private_entries(process) == [process.name, "n7"]
        (suspected,), (failed,) = process.seen(MemberSuspected), process.seen(MemberFailed)
        assert suspected.member == attrs.evolve(base.rows["n7"].member, state="suspect")
        assert failed.member == attrs.evolve(base.rows["n7"].member, state="failed")
    world.run(40.0)
    for process in world.processes.values():
        assert len(process.seen(MemberReaped)) == 1
        assert len(process.engine.members(all=True)) == 19
        assert process.engine._context.table.tombstone("n7", now=world.now) is not None
    assert base.rows["n7"].member.state is MemberState.ALIVE
    assert world.agree()


def test_members_see_a_metadata_update_and_a_graceful_leave() -> None:
    world, base = converged()
    world.do("n2", "update_meta", b"new")
    world.leave("n5")
    world.run(5.0)
    for name in NAMES[6:]:
        process = world.processes[name]
        (updated,), (left,) = process.seen(MemberUpdated), process.seen(MemberLeft)
        assert (updated.member.meta, updated.previous) == (b"new", base.rows["n2"].member)
        assert left.member == attrs.evolve(base.rows["n5"].member, state="left")
        assert sorted(private_entries(process)) == sorted(["n2", "n5", name])


@pytest.mark.long
def test_a_reaped_member_rejoins_and_a_new_member_joins() -> None:
    world, _ = converged()
    world.crash("n3")
    world.run(60.0)  # it is reaped
    world.leave("n4")
    for name, at in (("n3", "h-elsewhere"), ("newcomer", "h-newcomer")):
        world.start(name, address=Address(at, 7946))
        world.join(name, "n0")
    world.run(10.0)
    assert "n4" not in world.processes, "a member that left must have exited"
    assert states(world, "n3") == states(world, "newcomer") == {"alive"}
    assert states(world, "n4") == {"left", "unknown"}  # the last to join never saw it
    for name in NAMES[5:]:
        process = world.processes[name]
        table = process.engine._context.table
        assert table.name_at(Address("h-n3", 7946)) is None
        assert table.name_at(Address("h-elsewhere", 7946)) == "n3"
        me, *others = [event.member.name for event in process.seen(MemberJoined)]
        assert (me, set(others)) == (name, {"n3", "newcomer"})
    world.run(40.0)
    assert world.agree()


@pytest.mark.long
def test_a_run_on_a_shared_base_table_is_reproducible() -> None:
    def run(seed: int) -> list[object]:
        world, _ = converged(seed)
        world.run(2.0)
        world.crash("n1")
        world.run(30.0)
        return [(name, list(process.events)) for name, process in world.processes.items()]

    assert run(5) == run(5)
    assert run(5) != run(6)
