"""The membership table: probe order, random selection, addresses and digests."""

import random
from itertools import pairwise

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.engine.bench import CODEC, Bench, address_of, alive
from tests.engine.reaping import UNSOUGHT
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import Member, MemberState
from trio_gossip.codec._native.summary import BUCKETS
from trio_gossip.codec.messages import Dead, Suspect
from trio_gossip.engine import Engine, Notify
from trio_gossip.engine import _changelog as recent
from trio_gossip.engine._changelog import RUN_MAX, VERSIONS_MAX, ChangeLog
from trio_gossip.engine._plane import SUM_MASK
from trio_gossip.engine.membership._digest import (
    BUCKET_MASK,
    Tally,
    bucket_of,
    id_of,
    mark_of,
    term_of,
)
from trio_gossip.engine.membership._table import Membership
from trio_gossip.testing.simulation.sharing import SharedTable, TableBase


def table_of(size, rng):
    table = Membership()
    for number in range(size):
        name = f"n{number}"
        member = Member(name, address_of(name), MemberState.ALIVE, 1)
        table.insert(member, now=0.0, rng=rng)
    return table


@given(st.integers(1, 40), st.integers(0, 2**32))
def test_each_pass_of_the_probe_order_returns_every_member_once(size, seed):
    rng = random.Random(seed)
    table = table_of(size, rng)
    table._walk = size  # start a new round
    for _ in range(3):
        names = []
        for _ in range(size):
            entry = table.next_in_walk(lambda _: True, rng)
            names.append(entry.member.name)
        assert len(set(names)) == size


@pytest.mark.long
@given(st.integers(1, 60), st.integers(0, 8), st.integers(0, 2**32))
def test_pick_returns_distinct_matches_and_fills_the_count_in_small_tables(size, count, seed):
    rng = random.Random(seed)
    table = table_of(size, rng)

    def even(entry):
        return int(entry.member.name[1:]) % 2 == 0

    chosen = table.pick(count, even, rng)
    assert len({entry.member.name for entry in chosen}) == len(chosen)
    assert all(even(entry) for entry in chosen)
    if size < 3 * count:
        assert len(chosen) == min(count, (size + 1) // 2)
    else:
        assert len(chosen) <= count


def test_pick_finds_the_only_matching_member_of_a_large_table():
    table = table_of(60, random.Random(1))

    def last(entry):
        return entry.member.name == "n59"

    # One in twenty of these picks makes three draws per entry without hitting the wanted entry.
    for seed in range(200):
        (entry,) = table.pick(6, last, random.Random(seed))
        assert entry.member.name == "n59"
    assert table.pick(6, lambda _: False, random.Random(1)) == []


@pytest.mark.long
@given(st.integers(2, 30), st.integers(0, 29), st.integers(0, 40), st.integers(0, 2**32))
def test_removing_an_entry_mid_pass_skips_no_member_in_the_probe_order(size, victim, walked, seed):
    rng = random.Random(seed)
    table = table_of(size, rng)
    table._walk = size  # start a new round
    names = [f"n{number}" for number in range(size)]
    walked = min(walked, size - 1)
    met = [table.next_in_walk(lambda _: True, rng).member.name for _ in range(walked)]
    dead = names[victim % size]
    table.bury(table.get(dead), now=0.0, keep=10.0)
    rest = size - walked - (dead not in met)
    met += [table.next_in_walk(lambda _: True, rng).member.name for _ in range(rest)]
    assert set(met) | {dead} == set(names)


def test_a_member_that_returns_after_a_failure_is_chosen_for_probes_and_gossip_again():
    rng = random.Random(1)
    table = table_of(1, rng)
    entry = table.get("n0")

    def is_active(candidate):
        return candidate.member.is_active

    failed = attrs.evolve(entry.member, state=MemberState.FAILED)
    entry = table.replace(entry, failed, now=1.0)
    assert table.next_in_walk(is_active, rng) is None
    assert table.pick(1, is_active, rng) == []

    returned = attrs.evolve(failed, state=MemberState.ALIVE, incarnation=2)
    entry = table.replace(entry, returned, now=2.0)
    assert table.next_in_walk(is_active, rng) is entry
    assert table.pick(1, is_active, rng) == [entry]


def test_a_forged_name_holds_a_members_address_only_until_it_is_suspected():
    """A fake name must not keep the address until it is reaped, or fetches go to that name."""
    bench = Bench()
    bench.know("x", "real")
    address = address_of("real")
    table = bench.engine._context.table
    bench.receive("x", alive("ghost", address=address))
    assert table.name_at(address) == "ghost", "the process may have restarted under a new name"
    bench.receive("x", Suspect(1, "ghost", "x"))
    assert table.name_at(address) == "real"
    bench.receive("x", Dead(1, "ghost", "x"), Suspect(1, "real", "x"))
    assert table.name_at(address) == "real"
    bench.receive("x", Dead(1, "real", "x"))
    assert table.name_at(address) == "ghost"


def test_a_request_too_large_for_the_packet_limit_is_counted_and_not_sent():
    bench = Bench(name="m" * 100, packet_limit=560)
    name = "n" * 250
    bench.receive("x", alive(name, address=Address("h" * 200, 1)), alive("helper"))
    bench.answer("helper")
    bench.wait(4.0)
    assert bench.count("message_too_large") >= 1
    assert all(sent.size <= 560 for sent in bench.sent)


def engine_on(table, **changes):
    values = {"incarnation": 10} | changes
    config = Config.lan(name="me")
    rng = random.Random(1)
    return Engine(config, address_of("me"), rng=rng, packet_limit=1400, table=table, **values)


def test_an_engine_adopts_its_existing_entry_in_the_table():
    rng = random.Random(1)
    table = table_of(3, rng)
    me = Member("me", address_of("me"), MemberState.ALIVE, 10)
    entry = table.insert(me, now=0.0, rng=rng)
    engine = engine_on(table)
    engine.start(now=5.0)
    assert engine._context.me is entry
    assert entry.changed_at == 5.0
    assert {member.name for member in engine.members()} == {"n0", "n1", "n2", "me"}


@pytest.mark.parametrize(
    "mine",
    [
        Member("me", address_of("me"), MemberState.ALIVE, 9),
        Member("me", address_of("other"), MemberState.ALIVE, 10),
        Member("me", address_of("me"), MemberState.SUSPECT, 10),
        Member("me", address_of("me"), MemberState.ALIVE, 10, b"meta"),
    ],
)
def test_a_table_with_a_conflicting_local_entry_is_rejected(mine):
    table = Membership()
    table.insert(mine, now=0.0, rng=random.Random(1))
    with pytest.raises(
        LocalProtocolError, match=r"the table has Member.*, but the local member is"
    ):
        engine_on(table)
    assert [entry.member for entry in table] == [mine]


def test_a_member_started_as_already_known_announces_nothing():
    rng = random.Random(1)
    engine = engine_on(table_of(3, rng))
    outputs = engine.start(now=0.0, known=True)
    assert [type(output) for output in outputs] == [Notify]
    assert outputs[0].event.member == engine.local
    assert engine.statistics().membership_queue == 0
    # Timers for probes, lifelines, push/pull and reachability, but none for gossip.
    assert engine.statistics().timers == 4
    engine = engine_on(table_of(3, rng))
    engine.start(now=0.0)
    assert engine.statistics().membership_queue == 1


def test_a_subclass_sees_every_change_that_the_engine_makes():
    seen = []

    def watched(name):
        def method(self, *args, **values):
            seen.append(name)
            return getattr(Membership, name)(self, *args, **values)

        return method

    names = ("insert", "replace", "witness", "touch", "bury")
    table = type("Watched", (Membership,), {name: watched(name) for name in names})()
    engine = engine_on(table)

    def receive(*messages):
        data = CODEC.pack([CODEC.encode(message) for message in messages])
        engine.receive_packet(data, address_of("x"), now=1.0)

    engine.start(now=0.0)
    assert seen == ["insert", "touch"]
    receive(alive("a"), Suspect(1, "a", "x"), Dead(1, "a", "a"), Dead(2, "a", "a"))
    assert seen[2:] == ["insert", "replace", "replace", "witness"]
    receive(Suspect(3, "a", "x"), Suspect(10, "me", "x"))
    assert seen[6:] == ["witness", "replace"]
    while engine.next_deadline < 40.0:
        engine.handle_timeout(now=engine.next_deadline)
    assert seen[8:] == ["bury"]


def test_failed_and_left_members_do_not_count_toward_the_cluster_size():
    bench = Bench(detector="memberlist")  # its suspicion timeout grows with the cluster size
    for number in range(99):
        bench.know(f"n{number}")
    assert bench.engine.statistics().active == 100
    for number in range(49):
        bench.receive("n98", Dead(1, f"n{number}", "n98"))
    for number in range(49, 95):
        name = f"n{number}"
        bench.receive("n98", Dead(1, name, name))
    assert bench.engine.statistics().active == 5
    assert bench.engine._context.queue.pace.copies == 8, "five members need 4, but the floor is 8"
    bench.receive("n98", Suspect(1, "n97", "n98"))
    for accuser in ("n95", "n96"):
        bench.receive(accuser, Suspect(1, "n97", accuser))
    bench.wait(3.9)
    assert bench.state("n97") is MemberState.SUSPECT
    bench.wait(0.2)
    assert bench.state("n97") is MemberState.FAILED


def test_a_flood_of_reaped_names_keeps_a_bounded_number_of_tombstones(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine.membership._table.TOMBSTONES_MAX", 20)
    bench = Bench()
    for number in range(60):
        bench.receive("x", alive(f"n{number}"), Dead(1, f"n{number}", f"n{number}"))
    bench.wait(31.0)
    assert len(list(bench.engine._context.table.tombstones())) == 20
    assert bench.count("tombstone_dropped") == 40


def test_reaping_a_member_raises_the_table_version_by_one():
    bench = Bench(gossip_to_dead_time=1.0, reap_time=5.0, **UNSOUGHT)
    bench.know("a")
    bench.receive("a", Dead(1, "a", "a"))
    version = bench.engine.version
    bench.wait(6.0)
    assert bench.engine.member("a") is None
    assert bench.engine.version == version + 1


def test_tombstone_gossip_and_reap_times_are_separate():
    bench = Bench(gossip_to_dead_time=5.0, reap_time=50.0, tombstone_time=500.0, **UNSOUGHT)
    bench.know("a", "b")
    bench.answer("b")
    bench.receive("b", Dead(1, "a", "b"))
    bench.clear()
    bench.wait(4.0)
    assert [sent for sent in bench.sent if sent.address == address_of("a")]
    bench.wait(2.0)
    bench.clear()
    bench.do("update_meta", b"x")
    bench.wait(40.0)
    assert not [sent for sent in bench.sent if sent.address == address_of("a")]
    assert bench.state("a") is MemberState.FAILED
    bench.wait(5.0)
    assert bench.engine.member("a") is None
    bench.receive("a", alive("a", 1))
    assert bench.engine.member("a") is None


# -- digests: equal tables have equal digests ------------------------------------------------------


NAMES = tuple(f"m{number}" for number in range(6))


def member(name, incarnation=1, state=MemberState.ALIVE):
    return Member(name, Address(f"h-{name}", 7946), state, incarnation)


def check(table):
    """Assert that the incrementally updated tally equals one computed from scratch."""
    anew = Tally.of(entry.member for entry in table)
    assert (table.tally.digest, table.tally.buckets) == (anew.digest, anew.buckets)
    assert sum(table.tally.buckets) & BUCKET_MASK == table.tally.digest & BUCKET_MASK


def play(table, steps):
    """Apply ``steps`` to the table. Each step is a member, a kind of change and a state."""
    rng = random.Random(1)
    for now, (which, kind, number) in enumerate(steps):
        name = NAMES[which]
        entry = table.get(name)
        state = list(MemberState)[number]
        if entry is None:
            table.insert(member(name, 1 + kind), now=now, rng=rng)
        elif kind == 0 and not entry.member.is_active:
            table.bury(entry, now=now, keep=10.0)
        elif kind == 1:
            table.witness(entry, entry.proven + number)
        else:
            incarnation = max(1, entry.member.incarnation + kind - 2)
            newer = attrs.evolve(entry.member, state=state, incarnation=incarnation)
            table.replace(entry, newer, now=now)
        check(table)


steps_drawn = st.lists(st.tuples(st.integers(0, 5), st.integers(0, 4), st.integers(0, 3)))


@pytest.mark.long
@settings(max_examples=60, deadline=None)
@given(steps=steps_drawn)
def test_the_tally_follows_every_change_of_a_table(steps):
    own = Membership()
    play(own, [(which, 0, 0) for which in range(6)] + steps)
    shared = SharedTable(TableBase.of([member(name) for name in NAMES]), random.Random(1))
    check(shared)
    play(shared, steps)
    assert shared.tally.digest == own.tally.digest
    assert shared.tally.buckets == own.tally.buckets


def test_member_hashes_match_the_wire_format():
    assert f"{term_of(member('a', 1_700_000_000)):016x}" == "3f4c201d31592b04"
    mark = mark_of("a")
    assert (bucket_of(mark), id_of(mark)) == (25, 0xD4619A)
    for number in range(1000):
        assert bucket_of(mark_of(f"n{number}")) < BUCKETS
        assert id_of(mark_of(f"n{number}")) < 2**24


def test_only_alive_and_suspect_members_contribute_to_the_digest():
    alive = term_of(member("a", 5))
    assert alive == term_of(member("a", 5, MemberState.SUSPECT))
    assert term_of(member("a", 5, MemberState.FAILED)) == 0
    assert term_of(member("a", 5, MemberState.LEFT)) == 0
    assert alive != term_of(member("a", 6))
    assert alive != term_of(member("b", 5))


def test_witnessed_incarnations_and_timestamps_do_not_affect_the_digest():
    one, other = Membership(), Membership()
    for at, table in enumerate((one, other)):
        entry = table.insert(member("a"), now=at, rng=random.Random(at))
        table.witness(entry, 7 * at)
        table.touch(entry, now=9.0 * at)
    assert one.tally.digest == other.tally.digest


def test_only_changes_that_affect_the_digest_enter_the_change_log():
    table = Membership()
    entry = table.insert(member("a"), now=1.0, rng=random.Random(1))
    table.replace(entry, member("a", 1, MemberState.SUSPECT), now=2.0)
    assert table.tally.changed_at == 1.0
    assert len(table.tally.log) == 1
    table.replace(entry, member("a", 2), now=3.0)
    assert table.tally.changed_at == 3.0
    assert table.tally.log.explain(term_of(member("a", 2))) == ["a"]
    assert 0 <= table.tally.digest <= SUM_MASK


# -- finding the records that explain the difference between two digests ---------------------------


def term(name, version):
    """Return a pseudo-random number that stands in for the hash of a record."""
    return pow(3, 1 + 1009 * version + sum(map(ord, name)), 2**64)


def changed(log, name, *versions):
    """Log that a record went through ``versions``, where 0 means that it was absent."""
    numbers = [term(name, version) if version else 0 for version in versions]
    for old, new in pairwise(numbers):
        log.record(name, old, new)


def test_one_missed_change_is_found():
    log = ChangeLog()
    changed(log, "a", 0, 1)
    changed(log, "b", 0, 1)
    assert log.explain(term("a", 1)) == ["a"]
    assert log.explain(term("b", 1)) == ["b"]
    assert log.explain(12345) == []


def test_the_change_log_explains_up_to_versions_max_missed_versions():
    log = ChangeLog()
    changed(log, "a", *range(1, VERSIONS_MAX + 3))
    last = VERSIONS_MAX + 2
    for version in range(1, last):
        found = log.explain((term("a", last) - term("a", version)) & SUM_MASK)
        assert found == (["a"] if version >= last - VERSIONS_MAX else [])


def test_two_missed_changes_are_found_when_one_is_recent():
    log = ChangeLog()
    for name in ("a", *(f"x{number}" for number in range(RUN_MAX + 5)), "z"):
        changed(log, name, 0, 1)
    assert log.explain((term("a", 1) + term("z", 1)) & SUM_MASK) == ["a", "z"]
    assert log.explain((term("a", 1) + term("x0", 1)) & SUM_MASK) == []  # both are old


def test_a_run_of_recent_missed_changes_is_found_in_order_up_to_a_limit():
    log = ChangeLog()
    names = [f"n{number:02}" for number in range(RUN_MAX + 2)]
    for name in names:
        changed(log, name, 1, 2)
    for missed in (3, RUN_MAX):
        parts = [term(name, 2) - term(name, 1) for name in names[-missed:]]
        assert log.explain(sum(parts) & SUM_MASK) == names[-missed:]
    parts = [term(name, 2) - term(name, 1) for name in names[1:]]
    assert log.explain(sum(parts) & SUM_MASK) == []


def test_a_reverted_record_does_not_explain_a_zero_digest_difference():
    log = ChangeLog()
    changed(log, "a", 1, 2, 1)
    assert log.explain((term("a", 1) - term("a", 2)) & SUM_MASK) == ["a"]
    assert log.explain(0) == []


def test_a_full_change_log_evicts_the_least_recently_changed_record(monkeypatch):
    monkeypatch.setattr(recent, "CHANGES_MAX", 3)
    log = ChangeLog()
    for name in ("a", "b", "c"):
        changed(log, name, 0, 1)
    changed(log, "a", 1, 2)
    changed(log, "d", 0, 1)
    assert len(log) == 3
    assert log.explain(term("b", 1)) == []
    assert log.explain((term("a", 2) - term("a", 1)) & SUM_MASK) == ["a"]
