"""Tests of the shared table's probe order and random picks, neither of which it stores."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.testing.simulation.tables import (
    ADDRESSES,
    accept_any,
    members,
    table_of,
    walk,
)
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import Member, MemberState


@pytest.mark.long
@given(st.integers(1, 40), st.integers(0, 5), st.integers(0, 2**32))
def test_each_probe_round_visits_every_member_once(size: int, more: int, seed: int) -> None:
    table, rng = table_of(size, seed)
    assert sorted(walk(table, rng, size)) == sorted(table._base.rows)
    for member in members(size + more)[size:]:
        table.insert(member, now=0.0, rng=rng)
    walk(table, rng, more)  # new members were appended to the current round
    for _ in range(3):
        names = walk(table, rng, size + more)
        assert sorted(names) == sorted(entry.member.name for entry in table)


def test_each_probe_round_has_a_different_order() -> None:
    table, rng = table_of(101)
    rounds = {tuple(walk(table, rng, 101)) for _ in range(20)}
    assert len(rounds) == 20


@pytest.mark.long
@given(st.integers(1, 30), st.lists(st.integers(0, 4), max_size=9), st.integers(0, 2**32))
def test_a_new_member_is_visited_by_the_next_round_and_no_member_is_skipped(
    size: int, pauses: list[int], seed: int
) -> None:
    table, rng = table_of(size, seed)
    visited: list[str] = []
    newcomers = members(size + 9)[size:]
    for pause in pauses:
        if len(visited) + pause >= size:
            break
        visited += walk(table, rng, pause)
        table.insert(newcomers.pop(), now=0.0, rng=rng)
    visited += walk(table, rng, len(table) - len(visited))  # the rest of this round
    assert set(visited) >= {f"n{number}" for number in range(size)}
    all_names = {entry.member.name for entry in table}
    assert set(walk(table, rng, len(table))) == all_names


@pytest.mark.long
def test_a_new_member_gets_a_random_slot_in_the_round() -> None:
    waits = []
    for seed in range(300):
        table, rng = table_of(60, seed)
        walk(table, rng, 20)
        table.insert(members(61)[60], now=0.0, rng=rng)
        waits.append(walk(table, rng, 110).index("n60"))
    assert sum(wait < 20 for wait in waits) > 50
    assert sum(20 <= wait < 41 for wait in waits) > 50
    assert sum(wait >= 41 for wait in waits) > 50  # its slot had passed, so it waits a round


@pytest.mark.long
@given(
    st.integers(2, 20),
    st.integers(0, 5),
    st.integers(0, 24),
    st.integers(0, 40),
    st.integers(0, 2**32),
)
def test_removing_a_member_during_a_round_skips_no_other_member(
    size: int, more: int, victim: int, walked: int, seed: int
) -> None:
    table, rng = table_of(size, seed)
    for member in members(size + more)[size:]:
        table.insert(member, now=0.0, rng=rng)
    walk(table, rng, size + more)
    total = size + more
    walked %= total
    visited = walk(table, rng, walked)
    dead = f"n{victim % total}"
    table.bury(table.get(dead), now=0.0, keep=10.0)
    visited += walk(table, rng, total - walked - (dead not in visited))
    assert set(visited) | {dead} == {f"n{number}" for number in range(total)}
    assert sorted(walk(table, rng, total - 1)) == sorted(entry.member.name for entry in table)


@pytest.mark.long
def test_the_first_two_targets_of_a_round_are_random() -> None:
    tables = [table_of(7, seed) for seed in range(600)]
    starts = [tuple(walk(table, rng, 2)) for table, rng in tables]
    assert len(set(starts)) == 7 * 6
    first = [one for one, _ in starts]
    assert all(60 < first.count(name) < 115 for name in tables[0][0]._base.rows)


def test_a_removed_base_member_can_be_reinserted_and_removed_again() -> None:
    table, rng = table_of(5)
    table.bury(table.get("n2"), now=0.0, keep=9.0)
    assert sorted(walk(table, rng, 4)) == ["n0", "n1", "n3", "n4"]
    back = Member("n2", Address("other", 1), MemberState.ALIVE, 6)
    entry = table.insert(back, now=1.0, rng=rng)
    assert table.get("n2") is entry
    assert len(table) == len(list(table)) == 5
    assert set(walk(table, rng, 9)) == {"n0", "n1", "n2", "n3", "n4"}
    table.bury(entry, now=2.0, keep=9.0)
    assert table.get("n2") is None
    assert len(table) == len(list(table)) == 4


def test_new_members_reuse_the_slots_of_removed_members() -> None:
    table, rng = table_of(10)
    for number in range(10, 500):
        member = Member(f"n{number}", Address(f"h{number}", 1), MemberState.ALIVE, 1)
        table.insert(member, now=0.0, rng=rng)
        if number >= 13:
            table.bury(table.get(f"n{number - 3}"), now=0.0, keep=1.0)
    assert len(table) == 13
    assert len(table._order) == 4
    assert len(table._swaps) <= 8
    walk(table, rng, 13)
    assert sorted(walk(table, rng, 13)) == sorted(entry.member.name for entry in table)


def test_selection_returns_nothing_if_no_member_matches_or_none_is_requested() -> None:
    table, rng = table_of(5)
    assert table.next_in_walk(lambda _: False, rng) is None
    assert table.pick(1, lambda _: False, rng) == []
    assert table.pick(3, lambda _: False, rng) == []
    assert table.pick(0, accept_any, rng) == []


@pytest.mark.long
def test_every_member_is_picked_about_equally_often() -> None:
    table, rng = table_of(24)
    for member in members(34)[24:]:
        table.insert(member, now=0.0, rng=rng)
    for name in ("n3", "n11", "n30", "n32"):
        table.bury(table.get(name), now=0.0, keep=1.0)
    table.replace(table.get("n5"), Member("n5", ADDRESSES[5], MemberState.ALIVE, 9), now=1.0)
    counts = {entry.member.name: 0 for entry in table}
    for _ in range(3000):
        for entry in table.pick(3, accept_any, rng):
            counts[entry.member.name] += 1
    assert len(counts) == 30
    assert min(counts.values()) > 200
    assert max(counts.values()) < 400
