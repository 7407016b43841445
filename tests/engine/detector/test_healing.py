"""A host that returns fails nobody else, and hides no real failure."""

import random
from unittest.mock import patch

import pytest

from tests.engine.bench import address_of, alive
from tests.engine.detecting import (
    OTHERS,
    REFUSED,
    ROUND,
    accuse,
    fails_after,
    last_ping,
    nack,
    suspect_publicly,
    suspicion_of,
    watching,
)
from trio_gossip import Address, MemberFailed, MemberState
from trio_gossip.codec.messages import Dead, IndirectPing, Suspect
from trio_gossip.engine._claims.revival import AWAY_SECONDS
from trio_gossip.engine._context import ANSWERS_MAX
from trio_gossip.engine._detector.suspicion import SuspicionStage
from trio_gossip.testing import Observer, Simulation

VERDICT = Dead(1, "x", "a")

ABSENCES = {
    "suspect": [accuse("a", "b")],
    "failed": [Dead(1, "a", "b")],
    "recovered": [accuse("a", "b"), alive("a", 2)],
    "returned": [Dead(1, "a", "b"), alive("a", 2)],
}


def with_accuser(absence, *names, **settings):
    bench = watching("x", *OTHERS, *names, **settings)
    bench.receive("b", *ABSENCES[absence])
    bench.clear()
    return bench


@pytest.mark.parametrize("absence", ABSENCES)
def test_the_verdict_of_an_accuser_that_was_away_only_starts_a_probe(absence):
    bench = with_accuser(absence)
    bench.receive("c", VERDICT)
    assert bench.state("x") is MemberState.ALIVE
    assert bench.count("verdict_doubted") == 1
    bench.wait_for(IndirectPing)
    nack(bench, last_ping(bench, "x").sequence)
    bench.wait(ROUND)
    assert bench.state("x") is MemberState.SUSPECT


def add_worker(bench, name, beside):
    bench.receive("c", alive(name, address=beside._replace(port=beside.port + 1)))


@pytest.mark.parametrize("absence", ABSENCES)
@pytest.mark.parametrize(("host", "state"), [("a", MemberState.ALIVE), ("d", MemberState.FAILED)])
def test_the_doubt_extends_only_to_the_workers_of_the_same_host(absence, host, state):
    bench = with_accuser(absence)
    add_worker(bench, "worker", beside=address_of(host))
    bench.receive("c", Dead(1, "x", "worker"))
    assert bench.state("x") is state


def test_an_absent_worker_is_remembered_however_many_others_of_its_host_come_and_go():
    bench = with_accuser("failed")
    beside = address_of("a")
    for name in ("worker", "second", "third", "fourth"):
        add_worker(bench, name, beside)
        beside = bench.member(name).address
    bench.receive("c", *(Dead(1, name, name) for name in ("second", "third", "fourth")))
    bench.receive("c", Dead(1, "x", "worker"))
    assert bench.state("x") is MemberState.ALIVE


@pytest.mark.parametrize(("host", "state"), [("a", MemberState.FAILED), ("d", MemberState.ALIVE)])
def test_the_doubt_moves_with_a_worker_to_its_new_host(host, state):
    bench = with_accuser("failed")
    add_worker(bench, "worker", beside=address_of(host))
    moved = address_of("d")._replace(port=9000)
    bench.receive(moved, alive("a", 2, address=moved))
    assert bench.member("a").address == moved
    bench.receive("c", Dead(1, "x", "worker"))
    assert bench.state("x") is state


def test_a_reaped_worker_casts_no_doubt_on_its_host():
    bench = with_accuser("failed")
    bench.wait(bench.engine._context.config.reap_time + 1)
    add_worker(bench, "worker", beside=address_of("a"))
    bench.receive("c", Dead(1, "x", "worker"))
    assert bench.state("x") is MemberState.FAILED


def test_a_suspect_casts_no_doubt_on_its_own_accuser():
    bench = with_accuser("suspect")
    add_worker(bench, "worker", beside=address_of("a"))
    bench.receive("c", Dead(1, "a", "worker"))
    assert bench.state("a") is MemberState.FAILED


def test_a_failure_on_the_own_host_casts_no_doubt_on_its_workers():
    bench = watching("x", *OTHERS)
    add_worker(bench, "first", beside=bench.engine.local.address)
    add_worker(bench, "second", beside=bench.engine.member("first").address)
    bench.receive("c", Dead(1, "first", "b"), Dead(1, "x", "second"))
    assert bench.state("x") is MemberState.FAILED


def test_the_verdict_of_a_reaped_accuser_is_doubted():
    bench = with_accuser("failed")
    bench.wait(bench.engine._context.config.reap_time + 1)
    bench.receive("c", VERDICT)
    assert bench.state("x") is MemberState.ALIVE


@pytest.mark.parametrize("absence", ["recovered", "returned"])
def test_the_doubt_ends(absence):
    bench = with_accuser(absence)
    bench.wait(AWAY_SECONDS + 0.1)
    bench.receive("a", VERDICT)
    assert bench.state("x") is MemberState.FAILED


def test_a_doubted_verdict_leaves_a_suspicion_to_its_timer():
    bench = with_accuser("returned")
    suspect_publicly(bench, "x", "b", "c", "d")
    bench.receive("a", VERDICT)
    assert 4 < fails_after(bench) < 5


def test_the_verdict_of_an_unknown_accuser_is_taken_over():
    bench = watching("x", *OTHERS)
    bench.receive("c", Dead(1, "x", "newcomer"))
    assert bench.state("x") is MemberState.FAILED


def test_signs_of_a_crash_remove_the_doubt():
    bench = with_accuser("returned")
    bench.receive("a", accuse("x", "a", "b", evidence=REFUSED), VERDICT)
    assert bench.state("x") is MemberState.FAILED


def test_the_memberlist_detector_doubts_no_verdict():
    bench = with_accuser("failed", detector="memberlist", probe_interval=1e6)
    bench.receive("c", VERDICT)
    assert bench.state("x") is MemberState.FAILED


def test_one_packet_starts_a_bounded_number_of_probes():
    names = [f"n{number}" for number in range(ANSWERS_MAX + 1)]
    bench = with_accuser("failed", *names)
    bench.receive("c", *(Dead(1, name, "a") for name in names))
    assert bench.count("looks") == ANSWERS_MAX


@pytest.mark.parametrize(("silent_rounds", "reported_as"), [(0, Dead), (3, Suspect)])
def test_a_final_ping_in_isolation_withholds_the_verdict(silent_rounds, reported_as):
    bench = watching("x", *OTHERS)
    suspect_publicly(bench, "x", "a", "b", "c")
    context = bench.engine._context
    for _ in range(silent_rounds):
        context.guard.silent(context.now)
    while suspicion_of(bench, "x").stage is not SuspicionStage.FINAL_PING:
        bench.wait(0.1)
    context.guard.heard()
    fails_after(bench)
    assert type(bench.engine._components.claims.known.current_claim("x")) is reported_as


# -- random histories -------------------------------------------------------------------


class Outage(Observer):
    """A cluster whose first host has been cut off, at the moment when the network heals."""

    def __init__(self, seed, hosts, workers, seconds):
        addresses = {
            f"h{host}w{worker}-{seed}": Address(f"h{host}", 7946 + worker)
            for host in range(hosts)
            for worker in range(workers)
        }
        names = list(addresses)
        self.away = names[:workers]
        self.healthy = names[workers:]
        self.failures = []
        self.simulation = Simulation(seed, latency=(0.0001, 0.001))
        self.simulation.observe(self)
        # By default, each member would have a host of its own.
        with patch("trio_gossip.testing.simulation.simulation.address_of", addresses.get):
            self.simulation.start_converged(names)
        self.simulation.run(4)
        outwards = [(far, near) for far in self.away for near in self.healthy]
        inwards = [(near, far) for far, near in outwards]
        self.simulation.links.cut(outwards + inwards)
        self.simulation.run(seconds)
        self.simulation.links.heal()

    def event(self, process, event):
        if isinstance(event, MemberFailed):
            self.failures.append((process.name, event.member.name))

    def assert_harmless(self):
        assert self.simulation.run_until(self.simulation.agree, 60)
        self.simulation.run(3)
        assert not [pair for pair in self.failures if set(pair) <= set(self.healthy)]


def random_outage(seed):
    draw = random.Random(seed)
    # The far side reaches its verdicts after about five seconds.
    seconds = draw.triangular(3, 10, 5)
    return Outage(seed, draw.randint(3, 4), draw.randint(2, 4), seconds)


@pytest.mark.long
@pytest.mark.history(12)
def test_a_returning_host_fails_no_healthy_member(gossip_seed):
    random_outage(gossip_seed).assert_harmless()


@pytest.mark.long
@pytest.mark.history(12, first=12)
def test_a_real_failure_during_the_healing_is_detected(gossip_seed):
    outage = random_outage(gossip_seed)
    simulation = outage.simulation
    simulation.run(random.Random(gossip_seed).uniform(0, 1))
    victim = outage.healthy.pop()
    simulation.crash(victim, host=gossip_seed % 2 == 0)
    expected = {(name, victim) for name in outage.healthy + outage.away}
    assert simulation.run_until(lambda: expected <= set(outage.failures), 15)
    outage.assert_harmless()


@pytest.mark.long
def test_a_host_that_returns_before_each_of_its_workers_was_suspected_fails_nobody():
    """Here only the doubt about the accuser's whole host keeps a verdict out."""
    Outage(seed=6, hosts=2, workers=8, seconds=4.7).assert_harmless()


@pytest.mark.long
def test_a_lone_member_that_returns_just_before_its_verdicts_fails_nobody():
    Outage(seed=1, hosts=8, workers=1, seconds=229.09).assert_harmless()
