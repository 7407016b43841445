"""Guarantees of the evidence detector in simulated clusters: detection time and tolerance."""

import pytest

from tests.engine.clusters import active
from trio_gossip._model.events import MemberFailed, MemberRecovered, MemberSuspected
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip.testing import Simulation


def idle_cluster(count, seed, **changes):
    """Return a cluster that has idled for a few seconds. The probe phase varies with ``seed``."""
    world = Simulation(seed)
    world.start_converged([f"n{number:03}" for number in range(count)], **changes)
    world.run(3.0 + (seed % 100) * 0.137)
    return world


def failures(world):
    """Return an (observer, failed member) pair for each ``MemberFailed`` event."""
    return [
        (name, event.member.name)
        for name, process in world.processes.items()
        for event in process.seen(MemberFailed)
    ]


def seconds_until_all_know(world, name):
    began = world.now
    others = [process for other, process in world.processes.items() if other != name]

    def known():
        return all(process.engine.member(name).state is MemberState.FAILED for process in others)

    assert world.run_until(known, 60.0)
    return world.now - began


def isolate(world, name, *, hears=False, speaks=False):
    for other in sorted(set(world.processes) - {name}):
        if not hears:
            world.links.cut([(other, name)])
        if not speaks:
            world.links.cut([(name, other)])


# -- detection time --------------------------------------------------------------------------------

# The seeds of the next two tests are fixed: they step through the probe phases, and the bounds
# describe that sample. Peers are probed in random order, so a rare seed may take longer.


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "runs"), [(5, 6), (30, 6), pytest.param(30, 100, marks=pytest.mark.slow)]
)
def test_all_members_detect_a_killed_process_within_2500_ms(count, runs):
    took = []
    for seed in range(runs):
        world = idle_cluster(count, seed)
        world.crash("n002")
        took.append(seconds_until_all_know(world, "n002"))
        events = [e for p in world.processes.values() for e in p.seen(MemberFailed)]
        assert {event.evidence for event in events if event.evidence is not None} == {
            Evidence.REFUSED
        }
    assert max(took) < 2.5
    assert sum(took) / runs < 2.0


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "runs"), [(5, 4), (30, 4), pytest.param(30, 60, marks=pytest.mark.slow)]
)
def test_all_members_detect_a_crashed_host_within_5500_ms(count, runs):
    took = []
    for seed in range(runs):
        world = idle_cluster(count, seed)
        world.crash("n002", host=True)
        took.append(seconds_until_all_know(world, "n002"))
    assert max(took) < 5.5
    assert min(took) > 4.0


@pytest.mark.long
@pytest.mark.parametrize("host", [False, True])
@pytest.mark.parametrize("count", [2, 3, 4, 6])
def test_the_last_survivor_eventually_detects_all_failures(count, host):
    """No peer is left to confirm, but the last of three members must not wait forever."""
    world = idle_cluster(count, 1)
    for number in range(1, count):
        world.crash(f"n{number:03}", host=host)
    limit = 300.0 if host and count > 2 else 30.0
    assert world.run_until(lambda: active(world, "n000") == {"n000"}, limit)


def test_a_crash_is_detected_quickly_when_another_member_reuses_the_port():
    """Another member takes over the port, and refuses every stream.

    Mistaking that for evidence of a stalled process would delay detection to ten seconds.
    """
    world = idle_cluster(8, 1)
    port = world.processes["n002"].engine.local.address
    world.crash("n002")
    world.start("heir", address=port)
    world.join("heir", "n000")
    world.run(2.5)
    assert "n002" not in active(world, "n000")
    events = [e for p in world.processes.values() for e in p.seen(MemberFailed)]
    assert Evidence.REFUSED in {event.evidence for event in events}


# -- tolerated faults ------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0.5, 2.0, 5.0, 9.0])
@pytest.mark.history(3)
def test_a_pause_of_up_to_nine_seconds_causes_no_failure(gossip_seed, seconds):
    world = idle_cluster(12, gossip_seed)
    world.pause("n003")
    world.run(seconds)
    world.resume("n003")
    world.run(15.0)
    assert not failures(world)
    assert world.agree()


@pytest.mark.long
@pytest.mark.parametrize("seconds", [1.0, 2.0, 3.9])
@pytest.mark.history(3)
def test_an_outage_under_four_seconds_causes_no_failure(gossip_seed, seconds):
    world = idle_cluster(12, gossip_seed)
    isolate(world, "n003")
    world.run(seconds)
    world.links.heal()
    world.run(15.0)
    assert not failures(world)
    assert world.agree()


def test_a_short_outage_causes_only_private_suspicions():
    world = idle_cluster(12, 1)
    isolate(world, "n003")
    world.run(1.9)
    world.links.heal()
    world.run(10.0)
    suspected = [p for p in world.processes.values() if p.seen(MemberSuspected)]
    assert suspected
    reasons = {e.reason for p in suspected for e in p.seen(MemberRecovered)}
    assert reasons <= {"answered", "unconfirmed"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "seconds"), [(30, 30.0), pytest.param(30, 600.0, marks=pytest.mark.slow)]
)
def test_packet_loss_of_25_percent_causes_no_failure(count, seconds):
    world = idle_cluster(count, 1)
    world.links.change(loss=0.25)
    world.run(seconds)
    assert not failures(world)


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "blocked", "seconds"),
    [(24, 6, 8.0), pytest.param(128, 32, 32.0, marks=pytest.mark.slow)],
)
def test_blocked_members_cause_no_healthy_member_to_be_declared_failed(count, blocked, seconds):
    """Lifeguard's experiment: timers keep running while all traffic is held, then released."""
    world = idle_cluster(count, 1)
    names = sorted(world.processes)
    victims = names[:blocked]
    pairs = [(a, b) for a in victims for b in names if a != b]
    world.links.clog(pairs + [(b, a) for a, b in pairs], world.now + seconds)
    world.run(seconds)
    world.links.forget_clogs(world.now)
    world.run(13.0)
    assert not [(who, whom) for who, whom in failures(world) if whom not in victims]


@pytest.mark.long
@pytest.mark.parametrize(("way", "victims"), [("speaks", [{"n003"}]), ("hears", [{"n003"}, set()])])
def test_a_one_way_partition_fails_at_most_the_affected_member(way, victims):
    world = idle_cluster(20, 1)
    isolate(world, "n003", **{way: True})
    world.run(60.0)
    assert {whom for _, whom in failures(world)} in victims


# -- false positives -------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.history(4)
def test_a_member_wrongly_declared_failed_returns_within_two_seconds(gossip_seed):
    world = idle_cluster(12, gossip_seed)
    isolate(world, "n003")
    world.run(8.0)
    others = [p for name, p in world.processes.items() if name != "n003"]
    states = {process.engine.member("n003").state for process in others}
    assert states == {MemberState.FAILED}
    world.links.heal()
    began = world.now
    assert world.run_until(world.agree, 10.0)
    assert world.now - began < 2.0
