"""False reports about unresponsive members have no more effect than one member is allowed."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.engine.bench import CODEC, Bench, address_of, alive
from tests.engine.clusters import cluster, states
from tests.engine.detecting import (
    OTHERS,
    REFUSED,
    SILENT,
    STALLED,
    accuse,
    assert_idle,
    is_suspected,
    nack,
    ping_reqs_of,
    start_probe,
    suspect_publicly,
    suspicion_of,
    watching,
)
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.detector import FAST
from trio_gossip._model.events import MemberFailed
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import ACCUSERS_MAX, Ack, Dead, IndirectPing, Nack, Ping, Suspect
from trio_gossip.engine._detector.probe_round import ProbeRound
from trio_gossip.engine._detector.reprobe import Reprobe
from trio_gossip.engine._detector.responder import RELAY_SECONDS_MIN, RELAYS_EACH_MAX

GHOSTS = tuple(f"ghost{number}" for number in range(ACCUSERS_MAX - 1))
MEMBERS = ("a", "b", "c", "d", "liar", "x")


def inject_lies(world, name, *lies):
    """Deliver a packet with the messages ``lies`` from the member "liar" to ``name``."""
    source = world.processes["liar"].engine.local.address
    world.inject(name, CODEC.pack([CODEC.encode(lie) for lie in lies]), source)


def keep_lying(world, seconds, period, lie):
    """Schedule ``lie`` to be called every ``period`` for the next ``seconds``."""
    for number in range(int(seconds / period)):
        world.at(number * period, lie)


def is_failed(world, name):
    return states(world, name) == {"failed"}


# -- delaying detection -----------------------------------------------------------------


@pytest.mark.long
def test_constant_false_accusations_do_not_slow_failure_detection():
    """If each refutation worsened the refuter's health, a liar could lengthen its timeouts."""
    world = cluster(*MEMBERS)

    def accuse():
        for name, process in world.processes.items():
            incarnation = process.engine.local.incarnation
            lies = [Suspect(incarnation + number, name, "liar") for number in range(8)]
            inject_lies(world, name, *lies)

    keep_lying(world, 20.0, 0.5, accuse)
    world.run(5.0)
    assert max(process.engine.health_score for process in world.processes.values()) <= 1
    world.crash("x", host=True)
    assert world.run_until(lambda: is_failed(world, "x"), 7.0)


@pytest.mark.long
@pytest.mark.parametrize("accused", [False, True])
def test_forged_claims_delay_a_failure_only_while_they_continue(accused):
    """A refutation, or an accusation that implies an earlier refutation, restarts the timeout."""
    world = cluster(*MEMBERS)
    claimed = [world.processes["x"].engine.local.incarnation]
    where = world.processes["x"].engine.local.address
    honest = [world.processes[name] for name in ("a", "b", "c", "d")]

    def forge_claim():
        claimed[0] += 1
        lie = Suspect(claimed[0], "x", "liar") if accused else alive("x", claimed[0], address=where)
        for process in honest:
            inject_lies(world, process.name, lie)

    world.crash("x", host=True)
    keep_lying(world, 20.0, 2.0, forge_claim)
    world.run(20.0)
    assert not [process for process in honest if process.seen(MemberFailed)]
    assert world.run_until(lambda: is_failed(world, "x"), 6.0), "the delay must end with the lies"


@pytest.mark.long
@pytest.mark.parametrize("lie", [Ack, None])
def test_a_lying_sole_intermediary_delays_a_failure_until_it_nacks(lie):
    bench = watching("x", "liar", scan_interval=1.0)
    bench.answer("liar")

    def respond_to_ping_reqs(seconds, answer):
        for _ in range(int(10 * seconds)):
            bench.clear()
            bench.wait(0.1)
            for request in bench.messages(IndirectPing):
                if answer is not None:
                    bench.receive("liar", answer(request.sequence))

    respond_to_ping_reqs(60.0, lie)
    assert bench.state("x") is not MemberState.FAILED
    respond_to_ping_reqs(10.0, Nack)
    assert bench.state("x") is MemberState.FAILED


# -- amplification ----------------------------------------------------------------------


@pytest.mark.long
def test_ping_reqs_with_a_zero_budget_cannot_flood_the_target():
    """If their slots were freed instantly, one packet could cause 32 pings and 16 streams."""
    bench = watching("x", *OTHERS)
    packets = 100
    for packet in range(packets):
        requests = [
            IndirectPing(packet * RELAYS_EACH_MAX + number, "x", address_of("x"), "a", 0)
            for number in range(RELAYS_EACH_MAX)
        ]
        bench.receive("a", *requests)
        bench.wait(RELAY_SECONDS_MIN / 10)
    served = packets / 10 * RELAYS_EACH_MAX
    assert len(bench.messages(Ping, to="x")) <= 2 * served
    assert bench.count("relay_refused") >= packets * RELAYS_EACH_MAX - served


# -- acks and nacks ---------------------------------------------------------------------


def test_an_unsolicited_nack_confirms_nothing():
    bench = watching("x", *OTHERS)
    ping = start_probe(bench)
    asked = {sent.address for sent in ping_reqs_of(bench, ping.sequence)}
    bench.receive(Address("h-stranger", 1), Nack(ping.sequence, REFUSED))
    for name in OTHERS:
        if address_of(name) not in asked:
            bench.receive(name, Nack(ping.sequence, REFUSED))
    bench.receive("x", Nack(ping.sequence, REFUSED))
    assert bench.count("nack_unexpected") == 6
    bench.wait(3.5)
    assert not is_suspected(bench, "x"), "no chosen intermediary has sent a nack"


# -- accusers ---------------------------------------------------------------------------


def test_only_active_third_party_accusers_count():
    bench = watching("x", *OTHERS)
    bench.receive("b", Dead(1, "a", "b"))
    others = (("b", 0), ("ghost", 2), ("me", 2), ("x", 2), ("c", 1))
    bench.receive("a", Suspect(1, "x", "a", REFUSED, 0, others))
    assert suspicion_of(bench, "x").found == {"b": SILENT, "c": STALLED}
    for counter in ("accuser_inactive", "accuser_unknown", "accuser_is_me", "suspect_of_itself"):
        assert bench.count(counter) == 1, counter


def test_a_forged_accusation_in_our_name_is_ignored():
    bench = watching("x", *OTHERS)
    bench.receive("a", accuse("x", "me"))
    assert not is_suspected(bench, "x")
    bench.receive("a", accuse("x", "me", "a"))
    assert list(suspicion_of(bench, "x").found) == ["a"]
    assert bench.count("accuser_is_me") == 2
    bench.wait(2.0)
    assert not bench.messages(Ping, to="x"), "the member must not act as an accuser"


def test_an_unknown_accuser_can_start_a_suspicion_but_not_confirm_it():
    """Invented accusers cost nothing, so they must not force a verdict within a second."""
    bench = watching("x", *OTHERS)
    bench.receive("a", accuse("x", *GHOSTS, evidence=REFUSED))
    assert suspicion_of(bench, "x").found == {GHOSTS[0]: SILENT}
    due = suspicion_of(bench, "x").due
    for ghost in GHOSTS:
        bench.receive("a", accuse("x", ghost, evidence=REFUSED))
        bench.receive("a", accuse("x", ghost, *GHOSTS, evidence=STALLED))
    assert suspicion_of(bench, "x").found == {GHOSTS[0]: SILENT}
    assert suspicion_of(bench, "x").due == due
    assert bench.count("accuser_unknown") > len(GHOSTS)
    bench.wait(24.0)
    assert bench.state("x") is MemberState.SUSPECT, "the maximum timeout must apply"


def test_an_unknown_accuser_cannot_give_refused_evidence_in_a_cluster_of_two():
    bench = watching("x")
    bench.receive(Address("h-ghost", 1), accuse("x", "ghost", evidence=REFUSED))
    assert suspicion_of(bench, "x").evidence is SILENT


def test_an_accusation_of_us_is_refuted_regardless_of_its_accusers():
    bench = watching("x", *OTHERS)
    bench.receive("a", Suspect(10, "me", "ghost", 2, 600_000, (("me", 2), ("x", 2), ("x", 1))))
    assert bench.engine.local.incarnation == 11
    assert bench.state("me") is MemberState.ALIVE
    assert len(bench.sent) <= 8


def test_false_stalled_evidence_delays_a_verdict_only_to_the_stalled_timeout():
    bench = watching("x", *OTHERS)
    suspect_publicly(bench, "x", "a", "b", "c")
    for _ in range(20):
        bench.wait(0.4)
        bench.receive("g", accuse("x", "g", evidence=STALLED))
    bench.wait(2.7)
    assert bench.state("x") is MemberState.FAILED


# -- floods -----------------------------------------------------------------------------


def test_a_suspect_that_acks_without_refuting_stays_suspect_at_low_cost():
    """A malicious member can stay listed this way, but gains nothing: refuting would be cheaper."""
    bench = watching("x", *OTHERS, quiet=0.0)
    nack(bench, start_probe(bench).sequence)
    bench.answer("x")
    bench.clear()
    bench.wait(100.0)
    assert bench.state("x") is MemberState.SUSPECT
    assert len(bench.messages(Ping, to="x")) < 100
    assert not bench.seen(MemberFailed)


def test_a_flood_of_ping_reqs_is_bounded():
    bench = watching("x", *OTHERS)
    for number in range(100):
        bench.receive("a", IndirectPing(number, "x", address_of("x"), "a", 600_000))
    assert bench.count("relay_refused") == 84
    bench.wait(8.1)
    assert len(bench.messages(Nack, to="a")) == 16, "a budget of ten minutes must be capped"
    assert_idle(bench)


# -- arbitrary inputs -------------------------------------------------------------------

any_name = st.sampled_from(["x", "y", "a", "b", "c", "me", "ghost"])
numbers = st.integers(0, 2)
incarnations = st.integers(1, 4)


@st.composite
def messages(draw):
    kind = draw(st.sampled_from(["suspect", "suspect", "dead", "alive", "ack", "nack", "help"]))
    name = draw(any_name)
    if kind == "suspect":
        others = draw(st.lists(st.tuples(any_name, numbers), max_size=8))
        return Suspect(
            draw(incarnations),
            name,
            draw(any_name),
            draw(numbers),
            draw(st.integers(0, 600_000)),
            tuple(others),
        )
    if kind == "dead":
        return Dead(draw(incarnations), name, draw(any_name))
    if kind == "alive":
        address = draw(st.sampled_from([address_of(name), address_of("a"), Address("h-new", 1)]))
        return alive(name, draw(incarnations), address=address)
    if kind == "help":
        return IndirectPing(1, name, address_of(name), draw(any_name), draw(st.integers(0, 2000)))
    return kind, draw(numbers)


steps = st.one_of(
    st.tuples(st.just("receive"), any_name, messages()),
    st.tuples(st.just("refuse"), any_name, st.none()),
    st.tuples(st.just("stream"), st.sampled_from(["open", "refuse", "reset"]), st.none()),
    st.tuples(st.just("wait"), st.floats(0.0, 3.0), st.none()),
    st.tuples(st.just("stall"), st.floats(0.0, 3.0), st.none()),
    st.tuples(st.just("leave"), st.none(), st.none()),
)


def play(bench, kind, who, what):
    engine = bench.engine
    if kind == "receive" and isinstance(what, tuple):
        answer, number = what
        asked = sorted(engine._components.probes._numbers)
        sequence = asked[number % len(asked)] if asked else number
        message = Ack(sequence) if answer == "ack" else Nack(sequence, number)
        bench.receive(str(who), message)
    elif kind == "receive":
        bench.receive(str(who), what)
    elif kind == "refuse":
        bench.handle_outputs(engine.packet_refused(address_of(str(who)), now=bench.now))
    elif kind == "stream":
        for exchange in list(engine._components.streams._open)[:1]:
            if who == "open":
                bench.handle_outputs(engine.exchange_opened(exchange, now=bench.now))
            else:
                failure = DialFailure.REFUSED if who == "refuse" else DialFailure.RESET
                bench.handle_outputs(engine.exchange_failed(exchange, failure, now=bench.now))
    elif kind == "wait":
        bench.wait(who)
    elif kind == "stall":
        due = min(bench.now + 5.0, engine.next_deadline)
        bench.now = max(bench.now, due) + who
        bench.handle_outputs(engine.handle_timeout(now=bench.now))
    else:
        token = 2 * len(bench.outputs)
        bench.handle_outputs(engine.leave(token=token, now=bench.now))
        bench.handle_outputs(engine.join(address_of("a"), token=token + 1, now=bench.now))


def check(bench):
    """Assert that a timer or probe will end each suspicion, and that ended ones left no state."""
    engine = bench.engine
    parts, live = engine._components, engine._context.timers._live
    policy = parts.claims.policy
    for name in parts.claims.suspicions:
        assert bench.state(name) is MemberState.SUSPECT
        assert ("suspicion", name) in live or policy._reprobes[name].recheck
    members = [entry.member for entry in engine._context.table]
    suspects = {each.name for each in members if each.state is MemberState.SUSPECT}
    assert suspects == set(parts.claims.suspicions)
    for kind, name in live:
        if kind == "suspicion":
            assert name in parts.claims.suspicions
    assert set(policy._reprobes) == suspects
    waiting = parts.probes.waiting
    assert {key[1] for key in live if key[0] == "asking"} == set(waiting)
    rechecks = {each.recheck for each in policy._reprobes.values()} - {None}
    rounds = {each for each in waiting.values() if isinstance(each, ProbeRound)}
    assert rounds == {*parts.detector._busy.values(), *rechecks}
    reprobes = {each for each in waiting.values() if isinstance(each, Reprobe)}
    assert reprobes <= set(policy._reprobes.values())
    assert policy._private_count == sum(each.private for each in parts.claims.suspicions.values())


def play_until_alone(played, *, within, **changes):
    bench = Bench(reap_time=5.0, gossip_to_dead_time=1.0, **FAST, **changes)
    bench.know("x", "y", "a", "b", "c")
    for step in played:
        play(bench, *step)
        check(bench)
    end = bench.now + within
    while len(bench.engine.members()) > 1:
        assert bench.now < end, f"silent members remain after {within} seconds"
        bench.wait(10.0)
        check(bench)


@pytest.mark.long
@given(st.lists(steps, max_size=30), st.integers(0, 3))
@settings(max_examples=150, deadline=None)
def test_every_suspicion_keeps_its_timer_and_ends_under_arbitrary_input(played, seed):
    # A member without any response has the worst health score, which stretches all its timers.
    play_until_alone(played, within=110, seed=seed, awareness_max=3, max_factor=2.0)


@pytest.mark.long
def test_every_suspicion_ends_in_a_member_that_is_cut_off_after_a_stall():
    """When its isolation is due to end, rounding must not reschedule the timer endlessly."""
    played = [
        ("refuse", "x", None),
        ("receive", "a", Suspect(3, "c", "x", 2, 154, (("y", 1), ("b", 0), ("ghost", 2)))),
        ("stall", 2.0, None),
        ("receive", "a", ("ack", 0)),
    ]
    play_until_alone(played, within=300, seed=0)
