"""The preflight on memberlist's protocol: when our table is sent, and the peer's is merged."""

import random

import pytest

from tests.engine import bench as benches
from tests.engine.bench import Bench, alive
from tests.engine.exchanging import closes, record
from trio_gossip import Address, Config, MemberState
from trio_gossip._model.errors import NameHeldError, PeerUnreachableError
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec.messages import Dead, Ping, SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine import Engine
from trio_gossip.engine._claims.conflicts import NAME_CHECK_SECONDS

ME, PEER, OTHER = (Address(f"10.0.0.{number}", 7946) for number in (1, 2, 3))
VERSIONS = bytes((1, 5, 2, 0, 0, 0))
ALIVE, SUSPECT, FAILED, LEFT = range(4)


@pytest.fixture
def bench(monkeypatch):
    """Return a bench whose engine and peers use memberlist's protocol."""
    made = Bench()
    monkeypatch.setattr(benches, "CODEC", MemberlistCodec("", 300))
    config = Config.lan(name="me", wire="memberlist")
    made.engine = Engine(config, ME, rng=random.Random(1), packet_limit=1400)
    made.do("start")
    return made


def respond(bench, *records):
    """Open the last stream, and respond on it with a table of ``records``.

    Return the records that the engine sent on it.
    """
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange)
    sent = bench.frames_sent(exchange)
    count = len(records)
    frames = [SyncOpen("", PEER, False, count=count), SyncMembers(list(records)), SyncEnd(count)]
    bench.do("exchange_received", exchange, b"".join(map(benches.CODEC.encode_frame, frames)))
    return [each for frame in sent if isinstance(frame, SyncMembers) for each in frame.records]


def listed(name, address, state=ALIVE, incarnation=1):
    return record(name, incarnation, state=state, address=address, versions=VERSIONS)


def lose_peer(bench):
    """Let the member "lost" at ``PEER`` fail, and wait for the first attempt to reach it."""
    bench.receive(PEER, alive("lost", address=PEER, versions=VERSIONS))
    bench.receive(OTHER, Dead(1, "lost", "other"))
    while not bench.count("rejoin_tried"):
        bench.clear()
        bench.wait(0.1)


def test_a_seed_that_closes_the_stream_silently_may_have_another_label_or_keys(bench):
    bench.do("join", PEER, token=1)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange)
    bench.do("exchange_failed", exchange, DialFailure.ENDED)
    error = bench.results[1].error
    assert isinstance(error, PeerUnreachableError)
    assert "the same label and keys" in str(error)


def test_a_join_fails_while_the_name_is_registered_at_a_silent_address(bench):
    bench.do("join", PEER, token=1)
    respond(bench, listed("peer", PEER), listed("me", OTHER))
    assert 1 not in bench.results, "the other address must be probed first"
    bench.wait(NAME_CHECK_SECONDS + 0.1)
    error = bench.results[1].error
    assert isinstance(error, NameHeldError)
    assert f"still registered at {OTHER}" in str(error)


@pytest.mark.parametrize(("state", "is_ours"), [(0, True), (FAILED, False)])
def test_a_stranger_that_lists_this_member_only_as_failed_is_another_cluster(bench, state, is_ours):
    """The failed entry may describe an earlier process that had our name and port."""
    lose_peer(bench)
    dials = len(bench.opened())
    respond(bench, listed("stranger", PEER), listed("me", ME, state))
    assert bench.count("look_refused") == (not is_ours)
    assert len(bench.opened()) == dials + is_ours, "only our own cluster may get our table"


def test_a_join_merges_nothing_until_the_seed_lists_this_member(bench):
    seed = listed("peer", PEER)
    bench.do("join", PEER, token=1)
    assert respond(bench, seed) == []
    assert respond(bench, seed) == [listed("me", ME)]
    assert bench.engine.member("peer") is None
    assert 1 not in bench.results
    respond(bench, seed, listed("me", ME))
    assert bench.member("peer").is_active
    assert bench.results[1].error is None


@pytest.mark.parametrize(
    ("held", "incarnation"),
    [
        pytest.param(listed("me", ME), 1, id="up to date"),
        pytest.param(listed("me", ME, SUSPECT), 2, id="suspect"),
        pytest.param(listed("me", ME, ALIVE, 7), 8, id="higher incarnation"),
        pytest.param(listed("me", OTHER, LEFT, 7), 8, id="left at another address"),
    ],
)
def test_a_restarted_member_joins_with_the_lowest_incarnation_that_counts(bench, held, incarnation):
    bench.do("join", PEER, token=1)
    respond(bench, listed("peer", PEER), held)
    assert bench.opened()[-1].address == PEER
    assert respond(bench, listed("peer", PEER), held) == [listed("me", ME, ALIVE, incarnation)]


@pytest.mark.parametrize("state", [SUSPECT, FAILED, LEFT])
def test_a_peek_that_ends_after_a_leave_does_not_undo_the_leave(bench, state):
    lose_peer(bench)
    bench.do("leave", token=1)
    records = [listed("lost", PEER), listed("me", ME, state)]
    respond(bench, *records)
    assert bench.member("me").state is MemberState.LEFT
    assert listed("me", ME, LEFT) in respond(bench, *records)


def test_a_member_that_joins_again_after_its_leave_outbids_the_seeds_record(bench):
    bench.do("leave", token=1)
    bench.do("join", PEER, token=2)
    records = [listed("peer", PEER), listed("me", ME, LEFT, 7)]
    respond(bench, *records)
    assert respond(bench, *records) == [listed("me", ME, ALIVE, 8)]


def test_cancelling_a_join_closes_its_current_stream_and_no_other(bench):
    bench.do("join", OTHER, token=1)
    bench.do("join", PEER, token=2)
    respond(bench, listed("peer", PEER))
    other_peek, _, sending = (each.exchange for each in bench.opened())
    bench.do("abandon", 1)
    assert closes(bench, other_peek)
    assert not closes(bench, sending)
    bench.do("abandon", 2)
    assert closes(bench, sending)


def test_a_rejoin_merges_the_table_without_waiting_for_admission(bench):
    lose_peer(bench)
    records = [listed("lost", PEER), listed("new", OTHER)]
    respond(bench, *records)
    respond(bench, *records)
    assert bench.member("new").is_active


def test_a_stranger_that_lists_another_of_our_members_as_failed_gets_our_table(bench):
    lose_peer(bench)
    records = [listed("successor", PEER), listed("lost", PEER, FAILED)]
    respond(bench, *records)
    assert listed("me", ME) in respond(bench, *records)


def test_no_ping_disturbs_a_process_that_took_the_address_of_a_lost_member(bench):
    lose_peer(bench)
    bench.wait(5.0)
    assert len(bench.opened()) > 1
    assert not bench.messages(Ping)
