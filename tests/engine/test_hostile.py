"""Hostile input is dropped and counted by reason, with no exception, growth or amplification."""

import random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.engine.bench import CODEC, UNPROBED, Bench, address_of
from tests.engine.detecting import suspicion_will_end
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Announce,
    Broadcast,
    Conflict,
    Dead,
    IndirectPing,
    Leave,
    MessageChunk,
    MessageOpen,
    Nack,
    Ping,
    Refusal,
    ServiceAnswer,
    ServiceRequest,
    StreamPing,
    Suspect,
    SyncEnd,
    SyncMembers,
    SyncOpen,
    UserMessage,
)
from trio_gossip.engine.outputs import Remark

NAMES = st.sampled_from(["me", "a", "b", "c", "ghost", "n" * 255])
INCARNATIONS = st.sampled_from([1, 2, 9, 10, 11, 50, 2**32, 2**40, 2**62])
SEQUENCES = st.integers(0, 2**32 - 1)
ADDRESSES = st.sampled_from(
    [address_of(name) for name in ("me", "a", "b", "x")]
    + [Address("10.0.0.1", 1), Address("0.0.0.0", 1), Address("::1", 65535)]
)
METAS = st.sampled_from([b"", b"m", b"x" * 512])
PAYLOADS = st.sampled_from([b"", b"p", b"x" * 700])
MESSAGES = st.one_of(
    st.builds(Ping, SEQUENCES, NAMES, NAMES, st.none() | ADDRESSES),
    st.builds(
        IndirectPing,
        SEQUENCES,
        NAMES,
        ADDRESSES,
        NAMES,
        st.integers(0, 1000),
        st.booleans(),
        st.none() | ADDRESSES,
    ),
    st.builds(Ack, SEQUENCES, PAYLOADS),
    st.builds(Nack, SEQUENCES),
    st.builds(
        Alive,
        INCARNATIONS,
        NAMES,
        ADDRESSES,
        METAS,
        st.sampled_from([VERSIONS_DEFAULT, bytes((1, 9, 9, 9, 9, 9))]),
        st.just("") | NAMES,
    ),
    st.builds(Suspect, INCARNATIONS, NAMES, NAMES),
    st.builds(Dead, INCARNATIONS, NAMES, NAMES),
    st.builds(Broadcast, NAMES, INCARNATIONS, INCARNATIONS, PAYLOADS),
    st.builds(UserMessage, NAMES, PAYLOADS),
    st.builds(Leave, SEQUENCES, INCARNATIONS, NAMES),
    st.builds(Conflict, NAMES, ADDRESSES, ADDRESSES),
    st.builds(Announce, NAMES, INCARNATIONS, INCARNATIONS, st.integers(1, 65536)),
)
SLOW = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow], max_examples=100)


def check_invariants(bench):
    context = bench.engine._context
    table = context.table
    entries = list(table)
    assert table.active == sum(entry.member.is_active for entry in entries)
    assert len(table._order) == len(entries)
    assert {id(entry) for entry in table._order} == {id(entry) for entry in entries}
    assert bench.engine.local.incarnation <= 2**62
    for entry in entries:
        member = entry.member
        assert entry.proven >= member.incarnation
        suspected = member.name in bench.engine._components.claims.suspicions
        assert suspected == (member.state == "suspect")
        assert suspected == suspicion_will_end(bench, member.name)
        ended = not member.is_active and entry is not context.me
        assert ended == (("reap", member.name) in context.timers)
    versions = [event.version for event in bench.events if hasattr(event, "version")]
    assert versions == sorted(set(versions))


@pytest.mark.long
@SLOW
@given(
    st.lists(
        st.tuples(ADDRESSES, st.lists(MESSAGES, min_size=1, max_size=4), st.floats(0, 3)),
        max_size=25,
    )
)
def test_any_sequence_of_well_formed_packets_keeps_the_invariants(steps):
    bench = Bench(members_max=8, broadcast_queue_max=16)
    bench.know("a", "b", "c")
    for source, messages, pause in steps:
        data = CODEC.pack([CODEC.encode(message) for message in messages])
        known = bench.engine._context.table.knows_address(source)
        before = len(bench.sent)
        bench.do("receive_packet", data, source)
        back = sum(s.size for s in bench.sent[before:] if s.address == source)
        if not known and not bench.engine._context.table.knows_address(source):
            assert back <= len(data), "an unknown peer received more bytes than it sent"
        check_invariants(bench)
        bench.wait(pause)
    check_invariants(bench)
    statistics = bench.engine.statistics()
    assert statistics.members <= 8
    assert statistics.user_queue <= 16


@pytest.mark.long
@given(st.binary(max_size=200))
def test_random_bytes_are_counted_and_dropped(data):
    bench = Bench()
    bench.clear()
    outputs = bench.engine.receive_packet(data, Address("10.0.0.9", 5), now=bench.now)
    counters = bench.engine.statistics().counters
    assert [each for each in outputs if type(each) is not Remark] == []
    assert sum(count for name, count in counters.items() if name.startswith("packet_")) == 1


@pytest.mark.long
@given(st.integers(0, 2**32), MESSAGES)
def test_mutated_packets_keep_the_invariants(seed, message):
    rng = random.Random(seed)
    data = bytearray(CODEC.pack([CODEC.encode(message)]))
    for _ in range(rng.randint(1, 6)):
        data[rng.randrange(len(data))] = rng.randrange(256)
    bench = Bench()
    bench.know("a")
    bench.do("receive_packet", bytes(data), address_of("a"))
    check_invariants(bench)


@pytest.mark.long
@SLOW
@given(
    st.lists(
        st.one_of(
            st.builds(SyncOpen, NAMES, ADDRESSES, st.booleans()),
            st.just(SyncMembers([])),
            st.builds(SyncEnd, st.integers(0, 3)),
            st.builds(Refusal, st.integers(0, 300), st.just("no")),
            st.builds(StreamPing, SEQUENCES, NAMES, NAMES),
            st.builds(MessageOpen, NAMES, NAMES, st.integers(0, 20)),
            st.builds(MessageChunk, st.binary(max_size=30)),
            st.builds(ServiceRequest, NAMES, NAMES, st.integers(0, 2), st.binary(max_size=30)),
            st.builds(ServiceAnswer, st.binary(max_size=30)),
            st.binary(max_size=20),
        ),
        max_size=8,
    ),
    st.booleans(),
)
def test_a_stream_is_cleaned_up_after_arbitrary_frames_and_bytes(frames, dialled):
    bench = Bench(**UNPROBED)
    bench.know("a")
    if dialled:
        bench.do("join", address_of("a"), token=1)
        exchange = bench.opened()[-1].exchange
        bench.do("exchange_opened", exchange)
    else:
        exchange = bench.accept()
    for frame in frames:
        data = frame if isinstance(frame, bytes) else CODEC.encode_frame(frame)
        bench.do("exchange_received", exchange, data)
        bench.frames_sent(exchange)
    bench.wait(130.0)
    assert bench.engine._components.streams.find(exchange) is None
    assert bench.engine._components.push_pull.responders == 0
    assert not dialled or 1 in bench.results
