"""Which signs make a member the only survivor, and what its stalls cost it."""

import random

import pytest

from tests.engine.bench import address_of
from tests.engine.detecting import ack, refuse_packet
from tests.engine.detector.holding import accept_stream, held, lines
from trio_gossip import MemberFailed
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import Dead, LineOpen
from trio_gossip.testing import Simulation

STEP = 0.05


def after_lifelines_end(*, reset="", peers="ab", **changes):
    """Return a bench whose peers have stopped responding, and closed or reset their lifelines."""
    bench = held(*peers, **changes)
    bench.answering.clear()
    for name, exchange in lines(bench).items():
        failure = DialFailure.RESET if name in reset else DialFailure.ENDED
        bench.do("exchange_failed", exchange, failure)
    return bench


def reject(bench, seconds, *, tcp="ab", udp="ab"):
    """Let hosts reject traffic for a time, and return the names of the failed members.

    The hosts that are not in ``tcp`` accept connections, as for a paused process.
    """
    refusing = [address_of(name) for name in tcp]
    for _ in range(round(seconds / STEP)):
        for opened in bench.opened():
            bench.outputs.remove(opened)
            if opened.address in refusing:
                bench.do("exchange_failed", opened.exchange, DialFailure.REFUSED)
            else:
                bench.do("exchange_opened", opened.exchange)
        for name in udp:
            refuse_packet(bench, name)
        bench.wait(STEP)
    return {event.member.name for event in bench.seen(MemberFailed)}


def stall(bench, seconds=0.6):
    bench.now = bench.engine.next_deadline + seconds
    bench.do("handle_timeout")


# -- the signs -----------------------------------------------------------------------------------


def test_a_member_that_has_seen_all_others_end_waits_as_in_a_cluster_of_two():
    bench = after_lifelines_end()
    assert not reject(bench, 1.0)
    assert reject(bench, 0.5) == {"a", "b"}


def test_a_late_icmp_error_still_ends_the_wait():
    bench = after_lifelines_end()
    assert not reject(bench, 4, udp="")
    assert reject(bench, 1.5) == {"a", "b"}


def test_the_last_lifeline_to_close_ends_the_wait_before_the_next_probe():
    bench = after_lifelines_end(ring_interval=None, scan_interval=10.0)
    inbound, _ = accept_stream(bench, LineOpen("a", "me"))
    assert not reject(bench, 0.5)
    bench.do("exchange_failed", inbound, DialFailure.ENDED)
    assert reject(bench, 1.3) == {"a", "b"}


@pytest.mark.parametrize("reset", ["a", "ab"])
def test_a_firewall_that_resets_lifelines_is_not_taken_for_crashes(reset):
    assert not reject(after_lifelines_end(reset=reset), 5)


def test_a_stopped_tcp_proxy_is_not_taken_for_crashes():
    assert not reject(after_lifelines_end(), 5, udp="")


def test_icmp_is_no_sign_where_datagrams_were_rejected_all_along():
    bench = after_lifelines_end()
    for name in "ab":
        bench.engine._context.paths.answered(name, by_stream=True)
    assert not reject(bench, 5)


def test_the_closed_port_of_a_failed_member_is_no_sign():
    bench = after_lifelines_end()
    bench.know("c")
    bench.receive("a", Dead(1, "c", "a"))
    assert reject(bench, 5, udp="c") == {"c"}


def test_a_peer_that_still_holds_a_lifeline_has_not_ended():
    bench = after_lifelines_end()
    accept_stream(bench, LineOpen("a", "me"))
    assert not reject(bench, 5)


@pytest.mark.long
def test_a_paused_peer_that_is_no_neighbour_has_not_ended():
    bench = held(*"abc", lifelines=1)
    [(successor, outbound)] = lines(bench).items()
    predecessor = min(set("abc") - {successor})
    inbound, _ = accept_stream(bench, LineOpen(predecessor, "me"), predecessor)
    bench.answering.clear()
    for exchange in (outbound, inbound):
        bench.do("exchange_failed", exchange, DialFailure.ENDED)
    crashed = [successor, predecessor]
    assert not reject(bench, 15, tcp=crashed, udp=crashed)


def test_lifelines_that_closed_before_a_response_are_no_sign():
    bench = after_lifelines_end()
    reject(bench, 0.15, udp="")
    ack(bench, "a")
    assert not reject(bench, 5)


def test_an_icmp_error_before_a_response_is_no_sign():
    bench = held("a", "b")
    refuse_packet(bench, "a")
    bench.wait(2.0)
    bench.answering.clear()
    for exchange in lines(bench).values():
        bench.do("exchange_failed", exchange, DialFailure.ENDED)
    assert not reject(bench, 5, udp="")


@pytest.mark.long
def test_a_lifeline_that_closed_before_a_refutation_is_no_sign():
    bench = after_lifelines_end()
    reject(bench, 1, udp="")
    bench.know("a", incarnation=2)
    assert not reject(bench, 5)


@pytest.mark.parametrize(
    "changes",
    [{"quorum": ["h-me", "h-a", "h-b"]}, {"kernel_evidence": False}, {"detector": "memberlist"}],
    ids=str,
)
def test_some_settings_keep_the_wait_for_confirmations(changes):
    assert not reject(after_lifelines_end(**changes), 3.5)


# -- stalls --------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("stalls", [1, 8])
@pytest.mark.parametrize("at", [1.0, 23.5])
def test_without_icmp_a_stall_delays_the_verdict_by_about_its_length(at, stalls):
    bench = after_lifelines_end()
    assert not reject(bench, at, udp="")
    for _ in range(stalls):
        stall(bench)
    assert reject(bench, 25 - at, udp="") == {"a", "b"}


def test_a_stall_just_before_the_final_ping_adds_no_timeout():
    bench = after_lifelines_end(ring_interval=None, scan_interval=10.0)
    reject(bench, 0.7)
    stall(bench)
    assert not reject(bench, 0.5)  # the responses to a stalled process may still be queued
    assert reject(bench, 0.4) == {"a", "b"}


@pytest.mark.parametrize(
    ("peers", "rejected"), [("ab", "ab"), ("a", "")], ids=["firewall", "pause"]
)
def test_without_signs_of_a_crash_a_stall_still_worsens_the_health_score(peers, rejected):
    bench = after_lifelines_end(reset=rejected, peers=peers)
    reject(bench, 2, tcp=rejected, udp=rejected)
    stall(bench)
    reject(bench, 2, tcp=rejected, udp=rejected)
    assert bench.engine.health_score == 1


def test_a_stall_still_counts_while_some_peer_is_not_suspected():
    bench = after_lifelines_end(peers="abc", ring_interval=None, scan_interval=10.0)
    reject(bench, 0.15, tcp="abc", udp="")
    stall(bench)
    reject(bench, 1, tcp="abc", udp="")
    assert bench.engine.health_score == 1


def test_a_member_that_may_also_be_cut_off_keeps_its_health_score():
    bench = after_lifelines_end()
    reject(bench, 1, udp="")
    context = bench.engine._context
    context.awareness.apply(+1)
    context.guard.silent(context.now)
    stall(bench)
    reject(bench, 2, udp="")
    assert bench.engine.health_score == 1


# -- random histories ----------------------------------------------------------------------------


def start_cluster(seed):
    """Return a settled simulation, its names in random order, and a random generator."""
    rng = random.Random(seed)
    names = [f"n{number}" for number in range(rng.randint(3, 6))]
    simulation = Simulation(seed)
    simulation.start_converged(names)
    simulation.run(rng.uniform(8, 11))
    rng.shuffle(names)
    return simulation, names, rng


def stall_at_random(simulation, name, rng):
    for _ in range(rng.randrange(5)):
        simulation.run(rng.uniform(0.05, 0.5))
        simulation.pause(name)
        simulation.run(rng.uniform(0.1, 0.8))
        simulation.resume(name)


def failed_at(simulation, name):
    events = simulation.processes[name].events
    return {event.member.name for _, event in events if isinstance(event, MemberFailed)}


@pytest.mark.history(20, quick=0)
def test_the_only_survivor_declares_all_crashes_soon_after_its_last_stall(gossip_seed):
    simulation, (survivor, *peers), rng = start_cluster(gossip_seed)
    for name in peers:
        simulation.crash(name)
    stall_at_random(simulation, survivor, rng)
    simulation.run(3.5)
    assert failed_at(simulation, survivor) == set(peers)


@pytest.mark.history(20, quick=0)
def test_peers_that_only_fall_silent_get_their_time_although_others_crash(gossip_seed):
    simulation, (observer, *peers), rng = start_cluster(gossip_seed)
    silent = peers[: rng.randint(1, len(peers))]
    for name in peers:
        if name not in silent:
            simulation.crash(name)
            continue
        match rng.choice(["pause", "vanish", "cut"]):
            case "pause":
                simulation.pause(name)
            case "vanish":
                simulation.crash(name, host=True)
            case _:
                simulation.links.cut([(observer, name), (name, observer)])
    until = simulation.now + 22
    stall_at_random(simulation, observer, rng)
    simulation.run(until - simulation.now)
    assert failed_at(simulation, observer).isdisjoint(silent)
