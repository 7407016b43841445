"""Tests that key rotation in a busy cluster loses no message and causes no suspicion."""

from __future__ import annotations

import random
from collections import Counter
from functools import partial

import pytest

from tests.testing.simulation.rotation import (
    NAMES,
    ROTATIONS,
    Listener,
    Outcome,
    rotate,
    rotate_under_load,
    sealed_cluster,
)
from trio_gossip.testing import Simulation
from trio_gossip.testing.sealed import key_of

pytestmark = pytest.mark.long

LOSS = 0.05


def check(outcome: Outcome) -> None:
    """Assert the rules that hold even with packet loss, since streams and gossip retransmit."""
    assert outcome.changes == [each for each in outcome.changes if each.endswith(": None")]
    assert len(outcome.changes) == 3 * ROTATIONS
    assert outcome.rings == {(key_of(outcome.seed, ROTATIONS).fingerprint,)}
    assert not outcome.errors
    assert not outcome.lost_reliables
    assert not outcome.missing_broadcasts
    assert not outcome.suspicions
    assert not outcome.failures


@pytest.mark.history(3)
def test_a_rotation_under_load_loses_nothing_and_raises_no_suspicion(gossip_seed: int) -> None:
    outcome = rotate_under_load(gossip_seed)
    check(outcome)
    assert not outcome.drops, "no packet may use a key that its receiver lacks"
    assert outcome.packets > 3000


@pytest.mark.history(3)
def test_a_rotation_under_packet_loss_loses_no_message_and_raises_no_suspicion(
    gossip_seed: int,
) -> None:
    outcome = rotate_under_load(gossip_seed, loss=LOSS)
    check(outcome)
    assert set(outcome.drops) <= {"waiting_dropped"}, (
        "only packets that awaited a lost handshake may be dropped"
    )


# -- members that missed a rotation ----------------------------------------------------


def rotated_without(simulation: Simulation, *away: str) -> Outcome:
    """Let the other members declare those in ``away`` failed, then rotate their key."""
    outcome = Outcome(simulation.seed)
    others = set(NAMES) - set(away)

    def all_detected() -> bool:
        processes = simulation.processes
        return all(processes[name].active_names() == others for name in others)

    assert simulation.run_until(all_detected, 60.0)
    rotate(simulation, "n0", 1, outcome, random.Random(f"{simulation.seed} rotation"))
    assert all(each.endswith(": None") for each in outcome.changes)
    return outcome


def assert_rejoins_with_new_key(simulation: Simulation, limit: float = 90.0) -> None:
    new = (key_of(simulation.seed, 1).fingerprint,)

    def is_back() -> bool:
        """Return whether views and keys agree. The key arrives just after the first push/pull."""
        keys = {process.seal.key_ids for process in simulation.processes.values()}
        return simulation.agree() and keys == {new}

    assert simulation.run_until(is_back, limit)


@pytest.mark.history(3)
def test_a_member_down_during_a_rotation_gets_the_new_key_when_it_joins(gossip_seed: int) -> None:
    simulation = sealed_cluster(gossip_seed)
    simulation.crash("n4")
    rotated_without(simulation, "n4")
    simulation.start("n4")
    simulation.join("n4", "n1")
    assert_rejoins_with_new_key(simulation, 5.0)


@pytest.mark.history(3)
def test_a_member_partitioned_during_a_rotation_gets_the_new_key(gossip_seed: int) -> None:
    simulation = sealed_cluster(gossip_seed)
    cut = [(a, b) for a in NAMES for b in NAMES if (a == "n4") != (b == "n4")]
    simulation.links.cut(cut)
    rotated_without(simulation, "n4")
    simulation.links.heal()
    assert_rejoins_with_new_key(simulation)


@pytest.mark.history(3)
def test_a_member_paused_during_a_rotation_gets_the_new_key(gossip_seed: int) -> None:
    simulation = sealed_cluster(gossip_seed)
    simulation.pause("n4")
    rotated_without(simulation, "n4")
    simulation.resume("n4")
    assert_rejoins_with_new_key(simulation)


@pytest.mark.history(3)
def test_members_that_missed_a_rotation_do_not_declare_each_other_failed(
    gossip_seed: int,
) -> None:
    """The first member to get the new key must still accept traffic under its previous key."""
    simulation = sealed_cluster(gossip_seed)
    away = {"n4", "n5", "n6"}
    simulation.links.cut([(a, b) for a in NAMES for b in NAMES if (a in away) != (b in away)])
    rotated_without(simulation, *sorted(away))
    simulation.run(90.0)  # both sides have settled
    listened = Outcome(gossip_seed)
    simulation.observe(Listener(listened))
    simulation.links.heal()
    assert_rejoins_with_new_key(simulation)
    assert not [each for each in listened.failures if set(each.split(" gives up ")) <= away]


def test_a_member_that_comes_back_before_the_old_key_is_removed_gets_the_new_one() -> None:
    """Peers still accept its old key, so only its failure to decrypt reveals the missing key."""
    simulation = sealed_cluster(2)
    simulation.links.cut([("n4", name) for name in NAMES if name != "n4"])
    simulation.links.cut([(name, "n4") for name in NAMES if name != "n4"])
    others = set(NAMES) - {"n4"}
    assert simulation.run_until(
        lambda: all(simulation.processes[name].active_names() == others for name in others), 60.0
    )
    for operation in ("install", "use"):
        token = simulation.keys("n0", operation, key_of(2, 1).secret)
        simulation.run(2.0)
        assert simulation.processes["n0"].results[token].error is None
    simulation.links.heal()
    assert simulation.run_until(simulation.agree, 90.0)
    primaries = {process.seal.key_ids[0] for process in simulation.processes.values()}
    assert primaries == {key_of(2, 1).fingerprint}
    simulation.run(60.0)
    assert simulation.agree(), "the member must stay in the cluster"


def test_a_member_with_only_a_leaked_key_cannot_rejoin() -> None:
    simulation = sealed_cluster(1)
    simulation.crash("n4")
    rotated_without(simulation, "n4")
    token = simulation.keys("n0", "remove", key_of(1, 0).secret, leaked=True)
    simulation.run(2.0)
    assert simulation.processes["n0"].results[token].error is None
    simulation.start("n4")
    (joining,) = simulation.join("n4", "n1")
    simulation.run(20.0)
    assert simulation.processes["n4"].results[joining].error is not None
    assert simulation.processes["n4"].active_names() == {"n4"}
    counts = Counter[str]()
    for process in simulation.processes.values():
        counts.update(process.seal.counts)
    assert counts["senders_admitted"], "the other members must still communicate"


def test_a_key_change_is_rejected_while_a_member_is_unresponsive() -> None:
    simulation = sealed_cluster(1)
    simulation.crash("n4")
    token = simulation.keys("n0", "install", key_of(1, 1).secret)
    simulation.run(20.0)
    error = simulation.processes["n0"].results[token].error
    assert "n4" in str(error)
    assert {process.seal.key_ids for process in simulation.processes.values()} == {
        (key_of(1, 0).fingerprint,)
    }
    assert key_of(1, 1).secret not in repr(error).encode()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("n0", "renew", b""), "keys\\(\\) accepts list, install, use, remove; not 'renew'"),
        (("n0", "install", b"short"), "16, 24 or 32 bytes"),
        (("nobody", "list"), "nobody is not running"),
    ],
)
def test_an_invalid_key_operation_raises_value_error(arguments, message: str) -> None:
    simulation = sealed_cluster(1, NAMES[:2])
    with pytest.raises(ValueError, match=message):
        simulation.keys(*arguments)
    plain = Simulation(1)
    plain.start("n0")
    with pytest.raises(ValueError, match="not encrypted"):
        plain.keys("n0", "list")


def test_the_list_operation_reports_the_keys_of_every_member() -> None:
    simulation = sealed_cluster(3, NAMES[:3])
    token = simulation.keys("n1", "list")
    assert simulation.run_until(partial(simulation.processes["n1"].results.get, token), 5.0)
    report = simulation.processes["n1"].results[token].result
    assert {name: each.keys for name, each in report.answers.items()} == {
        name: (key_of(3).fingerprint,) for name in NAMES[:3]
    }
