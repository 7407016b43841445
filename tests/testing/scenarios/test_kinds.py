"""Tests that every step kind has an effect, can be undone, and can overlap with others."""

from __future__ import annotations

import random

import attrs
import pytest

from tests.tiers import first_quick
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import MemberState
from trio_gossip.testing import LinkFaults, Simulation
from trio_gossip.testing.scenarios.kinds import KINDS, keys
from trio_gossip.testing.scenarios.player import Report, play
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Layers, ScenarioStage, SkipStep, Step, loss_of
from trio_gossip.testing.sealed import NativeSealing, key_of

BASE = LinkFaults(loss=0.01, duplicate=0.2, latency=(0.001, 0.003))
NODES = 7
STOPS_SECOND_MEMBER = ("too-late", "half-said", "join-leaver")
WITH_KEYS = frozenset(kind.name for kind in keys.ROTATIONS.kinds)


def stage(seed: int = 1, *, sealed: bool = False) -> ScenarioStage:
    """Return a converged cluster of seven, ready for steps."""
    scenario = Scenario(seed=seed, nodes=NODES)
    sealing = NativeSealing([key_of(seed)]) if sealed else None
    simulation = Simulation(seed, sealing=sealing, **attrs.asdict(BASE, recurse=False))
    made = ScenarioStage(simulation, scenario.names, scenario.config_of)
    simulation.observe(made.recorder)
    for name in made.names:
        simulation.start(name)
        if name != "n00":
            simulation.join(name, "n00")
    assert simulation.run_until(simulation.agree, 60.0)
    return made


def state(made: ScenarioStage) -> object:
    """Return all link and process state that a step could leave changed."""
    links = made.simulation.links
    own = {pair: links.between(*pair) for pair in links._own}
    return (
        links.faults,
        own,
        sorted(links.cut_pairs),
        dict(links._clogs),
        {
            name: (process.paused, process.turn_seconds, process.inbox_limit, process.clock_rate)
            for name, process in made.simulation.processes.items()
        },
    )


def drawn(name: str, made: ScenarioStage) -> Step:
    return KINDS[name].draw(random.Random(f"draw {name}"), made.names, 1.0)


# "meta-too-long" detects a mutant, so it has to be quick.
@pytest.mark.parametrize(
    "name", first_quick(12, sorted(KINDS, key=lambda name: name != "meta-too-long"))
)
def test_each_kind_is_applied_undone_and_leaves_the_links_as_they_were(name: str) -> None:
    made = stage(sealed=name in WITH_KEYS)
    simulation = made.simulation
    before = state(made)
    running = set(simulation.processes)
    step = attrs.evolve(drawn(name, made), seconds=min(2.0, KINDS[name].seconds.high))
    assert KINDS[name].fault_of(step) is None, "a randomly drawn step must be valid"
    injected = sum(simulation.injected.values())
    undo = KINDS[name].begin(made, step)
    simulation.run(step.seconds + 4.0)
    assert sum(simulation.injected.values()) > injected
    if undo is not None:
        undo()
    simulation.run(10.0)
    if name in ("crash", "host-gone", "leave", "alias", *STOPS_SECOND_MEMBER):
        assert set(simulation.processes) == running - set(step.names[-1:])
    else:
        assert set(simulation.processes) == running
        assert state(made) == before
    assert simulation.run_until(simulation.agree, 90.0)


LAYERED = ("loss", "heavy-loss", "burst-loss", "duplication", "heavy-tail", "delay", "mtu")
LINK_FAULTS = (
    "one-way-cut",
    "halves",
    "ring",
    "bridge",
    "lossy-link",
    "streams-cut",
    "deaf",
    "mute",
)


@pytest.mark.long
@pytest.mark.history(20)
def test_overlapping_steps_can_be_undone_in_any_order(gossip_seed: int) -> None:
    rng = random.Random(gossip_seed)
    made = stage()
    before = state(made)
    made.simulation.excuses.excuse(None, 1e9)
    undo = []
    for name in rng.choices(LAYERED + LINK_FAULTS, k=8):
        step = KINDS[name].draw(rng, made.names, 1.0)
        undo.append(KINDS[name].begin(made, attrs.evolve(step, seconds=5.0)))
    assert state(made) != before
    rng.shuffle(undo)
    for one in undo:
        one()
    assert state(made) == before


def test_fault_layers_combine_and_are_removed_independently() -> None:
    simulation = Simulation(1, loss=0.1)
    layers = Layers(simulation.links)
    first = layers.add(loss=0.5, mtu=1000)
    second = layers.add(loss=0.5, mtu=800, latency=(0.1, 0.2), hold=1.0)
    faults = simulation.links.faults
    assert faults.loss == pytest.approx(1.0 - 0.9 * 0.5 * 0.5)
    assert (faults.mtu, faults.hold) == (800, 1.0)
    assert faults.latency == pytest.approx((0.1002, 0.201))
    first()
    first()  # undoing twice has no effect
    assert simulation.links.faults.loss == pytest.approx(0.55)
    second()
    assert simulation.links.faults == LinkFaults(loss=0.1)


def test_faults_of_one_direction_combine_with_global_faults() -> None:
    simulation = Simulation(1)
    layers = Layers(simulation.links)
    of_one = layers.add(("a", "b"), loss=0.5)
    of_all = layers.add(loss=0.5)
    assert simulation.links.between("a", "b").loss == pytest.approx(0.75)
    assert simulation.links.between("b", "a").loss == 0.5
    of_all()
    assert simulation.links.between("a", "b").loss == 0.5
    of_one()
    assert simulation.links.between("a", "b") == LinkFaults()


@pytest.mark.long
def test_a_link_cut_by_two_steps_stays_cut_until_both_are_undone() -> None:
    made = stage()
    first = KINDS["isolated"].begin(made, Step(at=1.0, kind="isolated", names=("n01",)))
    second = KINDS["deaf"].begin(made, Step(at=1.0, kind="deaf", names=("n01",)))
    first()
    assert made.simulation.links.is_cut("n02", "n01")
    assert not made.simulation.links.is_cut("n01", "n02")
    second()
    assert not made.simulation.links.cut_pairs


@pytest.mark.long
def test_each_partition_kind_cuts_the_expected_links() -> None:
    made = stage()
    links = made.simulation.links

    def reached(kind: str, *names: str) -> dict[str, list[str]]:
        undo = KINDS[kind].begin(made, Step(at=1.0, kind=kind, names=names))
        found = {
            one: [other for other in made.names if other != one and not links.is_cut(one, other)]
            for one in made.names
        }
        undo()
        return found

    halves = reached("halves", "n00", "n01")
    assert halves["n00"] == ["n01"]
    assert len(halves["n02"]) == NODES - 3
    bridge = reached("bridge", "n00", "n01", "n02")
    assert len(bridge["n00"]) == NODES - 1
    assert bridge["n01"] == ["n00", "n02"]
    assert bridge["n03"] == ["n00", "n04", "n05", "n06"]
    ring = reached("ring")
    assert ring["n00"] == ["n01", "n06"]
    assert ring["n03"] == ["n02", "n04"]
    assert reached("isolated", "n03")["n03"] == []
    assert reached("mute", "n03")["n03"] == []
    deaf = reached("deaf", "n03")
    assert len(deaf["n03"]) == NODES - 1
    assert "n03" not in deaf["n00"]


@pytest.mark.long
def test_each_restart_kind_starts_with_the_expected_incarnation() -> None:
    for kind, amount in (("restart", 0.0), ("restart-lost", 0.0), ("restart-back", 1000.0)):
        made = stage()
        before = made.simulation.processes["n03"].engine.local.incarnation
        step = Step(at=1.0, kind=kind, names=("n03",), amount=amount, seconds=0.05)
        undo = KINDS[kind].begin(made, step)
        made.simulation.run(0.05)
        undo()
        first = made.simulation.processes["n03"].first_incarnation
        if kind == "restart":
            assert first == before + 1, "the incarnation must rise even within the same second"
        else:
            expected = {"restart-lost": 1, "restart-back": before - 1000}[kind]
            assert first == pytest.approx(expected, abs=1), (
                "must match within the clock's 1 s resolution"
            )


@pytest.mark.long
def test_a_move_to_an_occupied_port_uses_the_next_free_port() -> None:
    made = stage()
    made.simulation.start("squatter", address=Address("h-n03", 8000))
    step = Step(at=1.0, kind="move", names=("n03",), amount=8000.0, seconds=0.1)
    KINDS["move"].begin(made, step)()
    assert made.simulation.processes["n03"].address.port == 8001
    assert made.addresses["n03"].port == 8001


@pytest.mark.long
def test_a_step_for_a_member_that_is_down_is_skipped_and_changes_nothing() -> None:
    made = stage()
    made.simulation.crash("n03")
    before = state(made)
    tokens = {name: process.tokens for name, process in made.simulation.processes.items()}
    skipped = 0
    for name, kind in KINDS.items():
        names = ("n03", "n01", "n02")[: max(1, kind.names[0])]
        if kind.names[1] == 0 or kind.names[1] > 3 or name in ("one-way-cut", "lossy-link"):
            continue
        step = attrs.evolve(drawn(name, made), names=names)
        if name in ("isolated", "nic-stall", "deaf", "mute", "clog"):
            continue  # links exist independently of processes
        with pytest.raises(SkipStep):
            kind.begin(made, step)
        skipped += 1
    assert skipped > 25
    assert state(made) == before
    assert tokens == {name: process.tokens for name, process in made.simulation.processes.items()}


@pytest.mark.long
def test_crash_steps_are_skipped_once_a_third_of_the_members_is_down() -> None:
    made = stage()
    gone = 0
    for name in made.names:
        try:
            KINDS["crash"].begin(made, Step(at=1.0, kind="crash", names=(name,)))
        except SkipStep:
            continue
        gone += 1
    assert gone == NODES - NODES * 2 // 3


@pytest.mark.long
def test_a_one_way_cut_requires_two_running_intermediaries() -> None:
    made = stage()
    for name in made.names[4:]:
        made.simulation.crash(name)
    made.names = made.names[:4]  # pretend that the cluster has only these four
    cut = Step(at=1.0, kind="one-way-cut", names=("n00", "n01"), seconds=30.0)
    end = KINDS["one-way-cut"].begin(made, cut)
    with pytest.raises(SkipStep):
        KINDS["crash"].begin(made, Step(at=1.0, kind="crash", names=("n03",)))
    end()
    made.simulation.crash("n03")
    with pytest.raises(SkipStep):
        KINDS["one-way-cut"].begin(made, cut)


@pytest.mark.long
def test_a_join_storm_does_not_raise_the_limit_on_crashes() -> None:
    made = stage()
    storm = Step(at=1.0, kind="join-storm", names=("n00",), amount=16.0, seconds=30.0)
    KINDS["join-storm"].begin(made, storm)
    made.simulation.run(5.0)
    assert len(made.staying()) == NODES + 16
    gone = 0
    for name in made.names:
        try:
            KINDS["crash"].begin(made, Step(at=1.0, kind="crash", names=(name,)))
        except SkipStep:
            continue
        gone += 1
    assert gone == NODES - NODES * 2 // 3


@pytest.mark.long
def test_a_step_that_exceeds_the_mild_loss_limit_is_skipped_unless_excused() -> None:
    made = stage()
    step = Step(at=1.0, kind="loss", amount=0.08, seconds=10.0)
    KINDS["loss"].begin(made, step)
    with pytest.raises(SkipStep, match="too much"):
        KINDS["truncation"].begin(made, attrs.evolve(step, kind="truncation", amount=0.05))
    made.simulation.excuses.excuse(None, made.simulation.now + 10.0)
    KINDS["truncation"].begin(made, attrs.evolve(step, kind="truncation", amount=0.05))


def test_loss_of_gives_the_long_run_rate_including_bursts_and_corruption() -> None:
    assert loss_of(LinkFaults(loss=0.5)) == 0.5
    assert loss_of(LinkFaults(burst=0.01, burst_packets=8.0)) == pytest.approx(0.08 / 1.08)
    assert loss_of(LinkFaults(corrupt=0.5, truncate=0.5)) == 0.75


def only(kind: str, *names: str, seed: int = 3, **changes: float) -> Report:
    step = Step(at=2.0, kind=kind, names=names, **changes)
    # Without digests, push/pull runs periodically even if no member has missed an update.
    config = {"summaries": False}
    scenario = Scenario(seed=seed, nodes=6, seconds=30.0, calm=1.0, config=config, steps=(step,))
    return play(scenario, checkers=())


@pytest.mark.long
def test_a_scenario_without_steps_reports_no_injected_faults() -> None:
    assert not play(Scenario(seed=3, nodes=6, seconds=30.0, calm=60.0), checkers=()).injected


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "names", "amount", "seconds", "hit"),
    [
        ("loss", (), 0.1, 20.0, "loss"),
        ("heavy-loss", (), 0.5, 20.0, "loss"),
        ("burst-loss", (), 0.01, 28.0, "burst"),
        ("duplication", (), 0.3, 10.0, "duplicate"),
        ("reordering", (), 0.3, 10.0, "reorder"),
        ("heavy-tail", (), 0.3, 10.0, "tail"),
        ("corruption", (), 0.1, 20.0, "corrupt"),
        ("truncation", (), 0.1, 20.0, "truncate"),
        ("mtu", (), 12.0, 10.0, "mtu"),
        ("lossy-link", ("n01", "n02"), 1.0, 20.0, "loss"),
        ("one-way-cut", ("n01", "n02"), 0.0, 20.0, "cut"),
        ("halves", ("n01", "n02"), 0.0, 20.0, "cut"),
        ("ring", (), 0.0, 20.0, "cut"),
        ("clog", ("n01",), 0.0, 1.0, "clog"),
        ("swizzle", ("n01", "n02"), 0.0, 10.0, "clog"),
        ("crawl", ("n01",), 1.0, 25.0, "inbox_full"),
        ("streams-refused", (), 1.0, 28.0, "dial_refuse"),
        ("streams-hung", (), 1.0, 28.0, "dial_hang"),
        ("streams-cut", (), 1.0, 28.0, "stream_cut"),
        ("garbage", ("n01",), 20.0, 5.0, "hostile"),
        ("replay", (), 20.0, 5.0, "hostile"),
    ],
)
def test_each_fault_kind_increments_its_injection_counter(
    kind, names, amount, seconds, hit: str
) -> None:
    report = only(kind, *names, amount=amount, seconds=seconds)
    assert report.applied == {kind: 1}
    assert report.injected[hit] > 0


@pytest.mark.long
def test_a_come_back_step_leaves_and_rejoins_with_the_same_process() -> None:
    made = stage()
    process = made.simulation.processes["n02"]
    undo = KINDS["come-back"].begin(made, Step(at=1.0, kind="come-back", names=("n02",)))
    made.simulation.run(8.0)
    assert process.running
    assert process.engine.local.state is MemberState.LEFT
    undo()
    assert made.simulation.run_until(made.simulation.agree, 30.0)
    assert made.simulation.processes["n02"] is process


@pytest.mark.long
def test_the_target_of_a_slander_step_refutes_the_false_claim() -> None:
    made = stage()
    before = made.simulation.processes["n02"].engine.local.incarnation
    step = Step(at=1.0, kind="slander", names=("n01", "n02", "n03"))
    KINDS["slander"].begin(made, step)
    made.simulation.run(3.0)
    assert made.simulation.processes["n02"].engine.local.incarnation > before
