"""Membership tables for comparing the shared table with the plain one."""

from __future__ import annotations

import random

from trio_gossip._model.addresses import Address
from trio_gossip._model.members import Member, MemberState
from trio_gossip.engine.membership._table import Entry, Membership
from trio_gossip.testing.simulation.sharing import SharedTable, TableBase

ADDRESSES = [Address(f"h{number}", 1) for number in range(12)]


def members(count: int) -> list[Member]:
    return [
        Member(f"n{number}", Address(f"h{number}", 1), MemberState.ALIVE, 5)
        for number in range(count)
    ]


def table_of(size: int, seed: int = 1) -> tuple[SharedTable, random.Random]:
    rng = random.Random(seed)
    return SharedTable(TableBase.of(members(size)), rng), rng


def accept_any(_: Entry) -> bool:
    return True


def walk(table: Membership, rng: random.Random, steps: int) -> list[str]:
    found = []
    for _ in range(steps):
        entry = table.next_in_walk(accept_any, rng)
        assert entry is not None
        found.append(entry.member.name)
    return found
