"""Simulated clusters: partitions heal, names change address, and leaves propagate."""

import pytest

from tests.engine.clusters import active, cluster, split, states
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberSuspected,
    MemberUpdated,
    NameConflict,
    Reason,
)
from trio_gossip._model.members import MemberState
from trio_gossip.testing import Simulation


@pytest.mark.long
@pytest.mark.parametrize("profile", ["lan", "wan", "local"])
def test_nacks_arrive_in_time_with_each_presets_defaults(profile):
    world = Simulation(1)
    for name in ("a", "b", "c", "d", "e"):
        config = getattr(Config, profile)(name=name)
        world.start(name, config=config)
        if name != "a":
            world.join(name, "a")
    assert world.run_until(world.agree, 60.0)
    world.crash("e")
    assert world.run_until(lambda: states(world, "e") == {"failed"}, 400.0)
    for process in world.processes.values():
        [failed] = [e for e in process.seen(MemberFailed) if e.member.name == "e"]
        assert failed.health_score == 0, "timely nacks must prevent a health penalty"


@pytest.mark.long
def test_the_cluster_converges_after_a_mass_restart_with_lower_incarnations():
    """All members restart together, some below the incarnation at which they were declared dead."""
    names = [f"n{number}" for number in range(8)]
    world = cluster(*names)
    for name in names[1:]:
        world.crash(name)
    assert world.run_until(lambda: len(active(world, "n0")) == 1, 400.0)
    for name in names[1:]:
        world.start(name, incarnation=5)
        world.join(name, "n0")
    assert world.run_until(world.agree, 5.0)


@pytest.mark.history(5, quick=0)
def test_a_split_cluster_heals_automatically(gossip_seed):
    names = [f"n{number}" for number in range(8)]
    world = cluster(*names, seed=gossip_seed)
    split(world, *names[:4])
    assert world.run_until(lambda: all(len(active(world, name)) == 4 for name in names), 120.0), (
        "each half must see only its own members"
    )
    world.run(600.0)
    assert all(len(active(world, name)) == 4 for name in names)
    world.links.heal()
    assert world.run_until(world.agree, 90.0)


@pytest.mark.long
@pytest.mark.parametrize("loss", [0.0, 0.25])
def test_a_leave_is_acknowledged_and_all_members_see_it_as_a_leave(loss):
    names = [f"n{number}" for number in range(10)]
    world = cluster(*names)
    world.links.change(loss=loss)
    token = world.leave("n3")
    process = world.processes["n3"]
    assert world.run_until(lambda: token in process.results, 6.0)
    assert process.results[token].result >= 3
    assert world.run_until(lambda: states(world, "n3") <= {"left", "unknown"}, 5.0)
    for other in world.processes.values():
        assert not [event for event in other.seen(MemberFailed) if event.member.name == "n3"]
        assert [event for event in other.seen(MemberLeft) if event.member.name == "n3"]


def test_the_same_process_can_join_again_after_it_left():
    world = cluster("a", "b", "c")
    token = world.command("c", "leave")  # unlike leave(), this does not end the process
    process = world.processes["c"]
    assert world.run_until(lambda: token in process.results, 6.0)
    assert states(world, "c") == {"left"}
    with pytest.raises(LocalProtocolError, match="has left"):
        process.engine.update_meta(b"x", now=world.now)
    world.join("c", "a")
    assert world.run_until(world.agree, 5.0)
    world.do("c", "update_meta", b"x")
    assert world.run_until(world.agree, 5.0)


@pytest.mark.parametrize("down", [0.2, 0.5, 1.0, 3.0])
def test_a_restarted_pod_at_a_new_address_is_taken_over_within_two_seconds(down):
    world = cluster(*[f"n{number}" for number in range(10)])
    world.crash("n4")
    world.run(down)
    process = world.start("n4", address=Address("h-elsewhere", 8001))
    world.join("n4", "n0")
    began = world.now
    assert world.run_until(world.agree, 2.0), states(world, "n4")
    assert world.now - began < 2.0
    for other in world.processes.values():
        if other is not process:
            member = other.engine.member("n4")
            assert member.address == process.address
            *_, failed, joined = [
                event
                for event in other.seen(MemberFailed | MemberJoined | MemberUpdated)
                if event.member.name == "n4"
            ]
            assert isinstance(failed, MemberFailed)
            assert isinstance(joined, MemberJoined)
            assert joined.reason is Reason.TAKEOVER or down > 0.2


@pytest.mark.long
def test_a_live_member_keeps_its_name_and_both_sides_report_the_conflict():
    world = cluster("a", "b", "c")
    holder = world.processes.pop("c")
    twin = world.start("c", address=Address("h-twin", 8001), incarnation=1_800_000_000)
    world.join("c", "a")
    world.run(5.0)
    seen = world.processes["a"].engine.member("c")
    assert seen.address == holder.address
    assert [event.other for event in world.processes["a"].seen(NameConflict)] == [twin.address]
    assert [event.other for event in holder.seen(NameConflict)] == [twin.address]
    assert [event.other for event in twin.seen(NameConflict)] == [holder.address]


@pytest.mark.history(20, quick=0)
def test_a_restart_converges_without_waiting_for_the_next_push_pull(gossip_seed):
    """With 8 members, a retransmit limit of 4 would delay one restart in twenty by up to 21 s."""
    world = cluster(*[f"n{number}" for number in range(8)], seed=gossip_seed)
    world.crash("n3")
    world.run(1.0 if gossip_seed % 2 else 15.0)
    world.start("n3", address=Address("h-n3", 7947) if gossip_seed % 3 else None)
    world.join("n3", "n0")
    assert world.run_until(world.agree, 2.0)


@pytest.mark.long
def test_a_paused_process_declares_no_member_failed():
    world = cluster(*[f"n{number}" for number in range(6)])
    for seconds in (2.0, 5.0, 30.0):
        world.pause("n2")
        world.run(seconds)
        world.resume("n2")
        world.run(8.0)
        paused = world.processes["n2"]
        assert not paused.seen(MemberFailed)
        assert world.run_until(world.agree, 30.0)


@pytest.mark.long
def test_state_changes_are_distinct_and_report_reasons_and_accusers():
    world = cluster("a", "b", "c", "d", "e")
    world.crash("e")
    world.run(20.0)
    observer = world.processes["a"]
    [suspected] = [e for e in observer.seen(MemberSuspected) if e.member.name == "e"]
    [failed] = [e for e in observer.seen(MemberFailed) if e.member.name == "e"]
    assert suspected.member.state is MemberState.SUSPECT
    assert failed.member.state is MemberState.FAILED
    assert len(failed.accusers) >= 2
    assert suspected.reason in (Reason.PROBE_FAILED, Reason.ACCUSED)
    assert failed.reason in (Reason.SUSPICION_EXPIRED, Reason.REPORTED)
    paths = {s for p in world.processes.values() for e in p.seen(MemberFailed) for s in e.tried}
    assert paths == {"direct", "relayed", "stream"}
    world.leave("d")
    world.run(3.0)
    assert observer.engine.member("d").state is MemberState.LEFT
    world.run(40.0)
    assert observer.engine.member("e") is None


def test_a_join_to_several_seeds_reports_a_result_for_each():
    world = Simulation(1)
    world.start("seed")
    world.start("picky", admit=lambda member: member.name != "new")
    process = world.start("new")
    gone, refusing, good = world.join("new", "gone", "picky", "seed")
    world.run(0.1)
    assert "refused" in str(process.results[gone].error)
    assert "not admitted" in str(process.results[refusing].error)
    assert process.results[good].result == 1
    picky = world.processes["picky"].engine.statistics().counters
    assert picky["exchange_refused_not_admitted"] == 1, "the seed must count the refusal too"


@pytest.mark.long
@pytest.mark.parametrize("comes_back", [False, True])
def test_a_closed_port_triggers_a_probe_unless_the_member_has_restarted(comes_back):
    world = cluster("a", "b", "c", "d", seed=3)
    world.run(8.0)
    engine = world.processes["a"].engine
    address = world.processes["d"].address
    if comes_back:
        world.crash("d")
    engine.packet_refused(address, now=world.now)
    if comes_back:
        world.run(0.05)
        assert engine.member("d").state == "failed"
        world.start("d", address=Address("h-new", 7946))
        world.join("d", "b")
    world.run(2.0)
    assert engine.member("d").state == "alive"
    assert engine.statistics().counters.get("looks", 0) == (not comes_back)


@pytest.mark.long
@pytest.mark.parametrize("down", [0.0, 0.005, 0.5, 3.0])
def test_all_members_see_a_restart_as_a_failure_and_then_a_join(down):
    world = cluster("a", "b", "c", "d", "e")
    world.run(5.0)
    lives = [world.processes["c"].engine.local.life]
    for _ in range(2):  # with a short downtime, both restarts happen within one second
        world.crash("c")
        world.run(down)
        lives.append(world.start("c").engine.local.life)
        world.join("c", "a")
        world.run(0.3)
    world.run(10.0)
    assert world.agree()
    for name in "abde":
        changes = [
            (type(event), event.member.life)
            for event in world.processes[name].seen(MemberFailed | MemberJoined)
            if event.member.name == "c"
        ]
        assert changes[1:] == [
            (MemberFailed, lives[0]),
            (MemberJoined, lives[1]),
            (MemberFailed, lives[1]),
            (MemberJoined, lives[2]),
        ]
