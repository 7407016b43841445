"""Modes of the periodic push/pull: both tables, changes only, one table, or skipped."""

import cbor2
import pytest

from tests.engine.bench import CODEC, NEVER, UNPROBED, Bench, alive
from tests.engine.detecting import watching
from tests.engine.exchanging import closes, join, record, refusal_of, table
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import ConfigError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.members import EXCHANGE_MODES, MemberState
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native.frames import frame_header
from trio_gossip.codec._native.summary import EQUAL, EXPLAINED, pack_sums
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import Ack, Dead, Ping, SyncMembers, SyncOpen
from trio_gossip.engine._anti_entropy.push_pull import SKIPPED_MAX
from trio_gossip.engine._anti_entropy.session_host import FULL_PUSH_EVERY
from trio_gossip.engine._anti_entropy.summaries import AGREEMENTS
from trio_gossip.engine._changelog import Changes, push_rounds
from trio_gossip.engine._turn.health import Paths
from trio_gossip.services._state.records import Scope
from trio_gossip.testing import Simulation

PUSH_PULL, PUSH, PULL = range(3)
QUIET = {**UNPROBED, "rejoin_interval": NEVER}


def bench_in(mode, *names):
    bench = Bench(**QUIET, push_pull_interval=10.0, exchange=mode)
    bench.know(*names)
    bench.clear()
    return bench


def names_in(frames):
    return [
        each.name for frame in frames if isinstance(frame, SyncMembers) for each in frame.records
    ]


def next_exchange(bench, *names, mode):
    """Wait for the periodic push/pull, respond with ``names``, and return the frames sent."""
    before = len(bench.opened())
    bench.wait(10.0)
    opened = bench.opened()[before]
    bench.do("exchange_opened", opened.exchange)
    sent = bench.frames_sent(opened.exchange)
    peer = opened.address.host.removeprefix("h-")
    opening, *rest = table(record(peer), *map(record, names), source=peer)
    opening.mode = mode
    bench.frames(opened.exchange, opening, *rest)
    return sent


def response_to(bench, *names, mode):
    """Accept a push/pull from a peer, and return the frames of our response."""
    exchange = bench.accept("b")
    opening, *rest = table(*map(record, names), source="b")
    opening.mode = mode
    bench.frames(exchange, opening, *rest)
    return bench.frames_sent(exchange)


def test_a_push_sends_the_whole_table_first_and_then_only_changes():
    bench = bench_in("push", "a", "b")
    first = next_exchange(bench, mode=PUSH)
    assert first[0].mode == PUSH
    assert sorted(names_in(first)) == ["a", "b", "me"]
    sizes = []
    for _ in range(push_rounds(3) + 1):
        sizes.append(len(names_in(next_exchange(bench, mode=PUSH))))
    bench.receive("a", alive("a", 2))
    bench.receive("c", alive("c"))
    assert sizes[-1] == 1, "old changes must no longer be pushed: only the local entry remains"
    assert names_in(next_exchange(bench, mode=PUSH)) == ["me", "a", "c"]


def test_a_change_is_pushed_for_the_computed_number_of_rounds():
    bench = bench_in("push", "a", "b")
    for _ in range(FULL_PUSH_EVERY):
        next_exchange(bench, mode=PUSH)
    bench.receive("a", alive("a", 2))
    pushed = sum("a" in names_in(next_exchange(bench, mode=PUSH)) for _ in range(8))
    assert push_rounds(3) == 4
    # One of the four rounds was a full push anyway, and another full push follows.
    assert pushed == 4 + 1


def test_a_pull_sends_only_the_local_entry_and_merges_the_peer_table():
    bench = bench_in("pull", "a", "b")
    sent = next_exchange(bench, "x", mode=PULL)
    assert sent[0].mode == PULL
    assert names_in(sent) == ["me"]
    assert bench.state("x") is MemberState.ALIVE


def test_a_push_is_merged_and_answered_with_only_the_local_entry():
    bench = bench_in("push-pull", "a", "b")
    response = response_to(bench, "b", "x", mode=PUSH)
    assert response[0] == SyncOpen("me", bench.engine._context.me.member.address, False, PUSH)
    assert names_in(response) == ["me"]
    assert bench.state("x") is MemberState.ALIVE


@pytest.mark.parametrize("mode", EXCHANGE_MODES)
def test_a_join_uses_push_pull_in_every_mode(mode):
    bench = bench_in(mode, "a", "b")
    exchange = join(bench, "seed")
    sent = bench.frames_sent(exchange)
    assert sent[0].mode == PUSH_PULL
    assert sorted(names_in(sent)) == ["a", "b", "me"]


def test_a_response_in_another_mode_is_rejected():
    bench = bench_in("pull", "a")
    next_exchange(bench, "x", mode=PUSH)
    exchange = bench.opened()[-1].exchange
    assert refusal_of(bench, exchange).reason == RefusalReason.MALFORMED
    assert bench.engine.member("x") is None
    assert closes(bench, exchange)


@pytest.mark.parametrize("mode", [0, 3, -1, 2**40, "1", None, 1.0])
def test_an_unknown_mode_is_a_decode_error(mode):
    def decoded(mode):
        body = cbor2.dumps([WIRE_VERSION, SyncOpen.code, "b", b"\n\0\0\2\x1f\n", mode])
        return CODEC.stream_decoder(accepted=True).feed_untrusted(frame_header(len(body)) + body)

    assert decoded(2)[0].mode == PULL
    with pytest.raises(DecodeError, match="field"):
        decoded(mode)


def test_the_mode_round_trips_without_changing_the_frame_size():
    sizes = set()
    for mode in (PUSH_PULL, PUSH, PULL):
        data = CODEC.encode_frame(SyncOpen("b", alive("b").address, False, mode))
        sizes.add(len(data))
        assert CODEC.stream_decoder(accepted=True).feed_untrusted(data)[0].mode == mode
    assert len(sizes) == 1


def test_the_change_set_is_bounded_and_evicts_the_oldest():
    changes = Changes(2)
    assert [changes.record(name, 1) for name in ("a", "b", "a", "c")] == [True, True, True, False]
    assert len(changes) == 2
    assert changes.next_round() == ["a", "c"]
    assert changes.next_round() == []


@pytest.mark.parametrize("mode", ["", "both", 1, None, ["push"]])
def test_an_invalid_exchange_mode_is_a_config_error(mode):
    with pytest.raises(ConfigError, match="exchange"):
        Config.lan(name="a", exchange=mode)


@pytest.mark.long
@pytest.mark.parametrize("mode", EXCHANGE_MODES)
def test_exchanges_alone_spread_a_change_to_all_members(mode):
    world = Simulation(3, loss=1.0)
    names = [f"n{number:02}" for number in range(15)]
    world.start_converged(names, exchange=mode, push_pull_interval=1.0, **QUIET)
    world.run(5.0)
    world.do("n07", "update_meta", b"new")

    def known():
        return all(
            process.engine.member("n07").meta == b"new" for process in world.processes.values()
        )

    assert world.run_until(known, 30.0)


@pytest.mark.long
@pytest.mark.parametrize("mode", EXCHANGE_MODES)
def test_without_digests_state_spreads_with_table_exchanges(mode, monkeypatch):
    monkeypatch.setattr(Paths, "answered", lambda *_, **__: None)  # or gossip would use streams
    world = Simulation(4, loss=1.0)
    names = [f"n{number:02}" for number in range(15)]
    world.start_converged(names, exchange=mode, summaries=False, push_pull_interval=1.0, **QUIET)
    world.run(5.0)
    world.write("n07", "long", b"x" * 5000)
    world.write("n08", "short", b"x")
    slots = [("n07", "long"), ("n08", "short")]

    def known():
        replicas = [process.state.replica(Scope.STATE) for process in world.processes.values()]
        return all(replica.get(slot) for replica in replicas for slot in slots)

    assert world.run_until(known, 30.0)


@pytest.mark.parametrize("holder", ["seed", "newcomer"])
@pytest.mark.parametrize("scopes", [(), (Scope.STATE,), (Scope.SHARED,), tuple(Scope)])
def test_a_join_exchanges_only_non_empty_state_scopes(holder, scopes):
    world = Simulation(1)
    members = [world.start(name) for name in ("seed", "newcomer")]
    for scope in scopes:
        world.write(holder, "k", b"v", shared=scope is Scope.SHARED)
    world.join("newcomer", "seed")
    world.run(0.5)
    assert world.agree()
    assert members[1].engine.statistics().counters.get("state_exchanged", 0) == len(scopes)
    for member in members:
        assert tuple(scope for scope in Scope if member.state.replica(scope).items()) == scopes


# -- push/pull is skipped while the digests on pings are equal -------------------------------------


OLD = 20


def bench_of(*names, **changes):
    made = Bench(push_pull_interval=30.0, rejoin_interval=1e6, **changes)
    made.know(*names)
    made.clear()
    return made


def probe(bench, summary):
    """Ack the next probe with ``summary``; return the number of streams opened meanwhile."""
    bench.clear()
    sent, ping = bench.wait_for(Ping)
    bench.receive(sent.address, Ack(ping.sequence, b"", summary))
    return len(bench.opened())


def agrees(bench):
    return bench.engine._components.anti_entropy.agrees()


def test_consecutive_equal_digests_mean_agreement_until_one_differs():
    bench = bench_of("a", "b", "c")
    different = pack_sums(OLD, {0: 12345})
    for summary in (different, EXPLAINED):
        for _ in range(AGREEMENTS):
            assert not agrees(bench)
            probe(bench, EQUAL)
        assert agrees(bench)
        probe(bench, b"")
        assert agrees(bench), "an ack without a digest must not end the agreement"
        probe(bench, summary)
        assert not agrees(bench)


@pytest.mark.long
def test_most_but_not_all_exchanges_are_skipped_while_digests_agree():
    bench = bench_of("a", "b", "c")
    while not agrees(bench):
        probe(bench, EQUAL)
    before = bench.count("sync_skipped")
    end = bench.now + 2 * (SKIPPED_MAX + 1) * 30.0
    opened = 0
    while bench.now < end:
        opened += probe(bench, EQUAL)
    assert opened == 2
    assert bench.count("sync_skipped") - before == 2 * SKIPPED_MAX


@pytest.mark.long
def test_exchanges_resume_when_acks_no_longer_carry_digests():
    bench = bench_of("a")
    for _ in range(AGREEMENTS):
        probe(bench, EQUAL)
    end = bench.now + 2 * bench.config.push_pull_interval
    opened = 0
    while bench.now < end:
        opened += probe(bench, b"")
    assert bench.count("sync_skipped") == 1
    assert opened == 1


@pytest.mark.long
def test_an_idle_cluster_rarely_exchanges_tables():
    world = Simulation(1)
    world.start_converged(["a", "b", "c"])
    world.run(1200.0)
    counts = [process.engine.statistics().counters for process in world.processes.values()]
    assert 6 <= sum(each["sync_done"] for each in counts) <= 15


def test_changes_beyond_members_max_evict_the_oldest_from_the_next_push():
    bench = watching("a", "b", exchange="push", members_max=3)
    bench.receive("a", Dead(1, "a", "a"))
    while bench.engine.member("a") is not None:
        bench.wait(10.0)
    assert not bench.count("changes_dropped")
    bench.know("c")
    assert bench.count("changes_dropped") == 1
    assert bench.engine._context.changes.next_round() == ["b", "a", "c"]
