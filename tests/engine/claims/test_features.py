"""Members announce any number of features, also through peers that drop them."""

from functools import partial

import attrs
import pytest

from tests.engine.bench import CODEC, Bench, alive
from tests.engine.clusters import cluster
from trio_gossip._model.members import FEATURE_BITS_MAX
from trio_gossip.codec._services import JOBS_CAPABILITY, TOPICS_CAPABILITY, supports
from trio_gossip.codec.messages import SyncEnd, SyncMembers
from trio_gossip.engine import Engine
from trio_gossip.engine._anti_entropy import tables
from trio_gossip.engine.membership._records import claimed_member, record_of
from trio_gossip.testing.simulation import simulation

FAR = 1 << 300


def announce(monkeypatch, capabilities):
    monkeypatch.setattr(simulation, "Engine", partial(Engine, capabilities=capabilities))


def test_every_member_learns_the_capabilities_of_every_other(monkeypatch):
    announce(monkeypatch, FAR | JOBS_CAPABILITY)
    world = cluster("a", "b", "c", "d")
    for process in world.processes.values():
        for member in process.engine.members():
            assert supports(member, FAR)
            assert supports(member, JOBS_CAPABILITY)
            assert not supports(member, TOPICS_CAPABILITY | FAR << 1)
            assert (member.versions, member.meta) == (bytes([1, 0x81, 1, 0, 0, 0]), b"")


@pytest.mark.long
def test_push_pull_repairs_features_that_a_relay_has_dropped(monkeypatch):
    announce(monkeypatch, FAR | TOPICS_CAPABILITY)
    world = cluster("a", "b", "c")
    world.run(40)
    engine = world.processes["a"].engine
    table = engine._context.table
    entry = table.get("c")
    table.replace(entry, attrs.evolve(entry.member, features=0), now=world.now)
    assert world.run_until(lambda: supports(engine.member("c"), FAR), 31.0)


@pytest.mark.parametrize(("life", "features"), [(7, 5), (8, 0)], ids=["same process", "restart"])
def test_features_last_exactly_as_long_as_their_process(life, features):
    bench = Bench()
    bench.receive("b", attrs.evolve(alive("b"), life=7))
    bench.receive("b", attrs.evolve(alive("b"), life=7, features=5))
    assert bench.member("b").features == 5
    bench.receive("b", attrs.evolve(alive("b", 2), life=life))
    assert (bench.member("b").incarnation, bench.member("b").features) == (2, features)


def test_a_stale_claim_of_another_process_adds_no_features():
    bench = Bench()
    bench.receive("b", attrs.evolve(alive("b", 2), life=8))
    bench.receive("b", attrs.evolve(alive("b"), life=7, features=5))
    assert bench.member("b").features == 0


@pytest.mark.parametrize(
    ("voucher", "features", "kept"),
    [("", 1, 1), ("v", 2**FEATURE_BITS_MAX - 1, 2**FEATURE_BITS_MAX - 1), ("v" * 240, 255, 0)],
    ids=["one", "all", "no room"],
)
def test_an_alive_message_carries_features_if_the_voucher_leaves_room(voucher, features, kept):
    claim = attrs.evolve(alive("b"), vouched_by=voucher, life=7, features=features)
    decoded = CODEC.unpack_untrusted(CODEC.pack([CODEC.encode(claim)]))
    assert decoded == [attrs.evolve(claim, features=kept)]


@pytest.mark.parametrize(
    ("life", "features", "found"),
    [(7, b"\1\5", 5), (0, b"\1\5", 0), (7, b"\0\5", 0), (7, b"\x08", 0), (7, b"\x41" * 80, 0)],
    ids=["valid", "without a life", "no width", "truncated", "too wide"],
)
def test_malformed_features_in_a_table_count_as_unknown(life, features, found):
    reader = tables.TableReader(10)
    reader.add(SyncMembers([record_of(claimed_member(alive("b")))]))
    assert reader.is_complete(SyncEnd(1, life.to_bytes(8) + bytes(8) + features.ljust(8, b"\0")))
    assert reader.records[0].features == found


def test_the_features_of_a_newer_claim_replace_the_known_ones():
    bench = Bench()
    bench.receive("b", alive("b", life=7, features=5))
    bench.receive("b", alive("b", 2, life=7, features=6))
    assert bench.member("b").features == 6
