"""Packet space accounting is exact to the byte: packets never overflow or waste space."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.codec import strategies
from trio_gossip._model.addresses import HOST_BYTES_MAX, Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.config.validation import PACKET_BYTES_MIN
from trio_gossip._model.members import INCARNATION_MAX, META_BYTES_MAX, NAME_BYTES_MAX
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.codec import PARTS_MAX
from trio_gossip.codec.messages import (
    BUDGET_MS_MAX,
    Alive,
    Conflict,
    Dead,
    IndirectPing,
    Ping,
    Suspect,
)

codec = NativeCodec()

NAME = "n" * NAME_BYTES_MAX
HOST = Address("h" * HOST_BYTES_MAX, 65535)
IPV6 = Address("2001:db8:1234:5678:9abc:def0:1234:5678", 65535)
VERSIONS = b"\xff" * 6


def _fill(limit, parts):
    """Add parts in order, and check each decision of the ``Room`` against the real packet."""
    room = codec.room(limit)
    taken = []
    for part in parts:
        would_fit = len(taken) < PARTS_MAX and len(codec.pack([*taken, part])) <= limit
        free = room.free
        assert room.take(len(part)) == would_fit
        if would_fit:
            assert len(part) <= free, "room.free must be an upper bound on the size of a part"
            taken.append(part)
        assert len(codec.pack(taken)) <= limit
        assert room.free <= limit - len(codec.pack(taken))
    return taken


@pytest.mark.long
@given(
    limit=st.integers(2, 2000),
    parts=st.lists(st.integers(2, 120).map(lambda size: b"p" * size), max_size=60),
)
def test_a_part_is_accepted_exactly_when_it_fits(limit, parts):
    _fill(limit, parts)


@pytest.mark.long
@given(
    size=st.integers(2, 9),
    target=st.sampled_from([21, 22, 23, 24, 252, 253, 254, 255, 256]),
    slack=st.integers(-3, 3),
)
def test_accounting_is_exact_at_header_growth_and_the_part_limit(size, target, slack):
    taken = _fill(2 + target * size + slack, [b"p" * size] * (target + 3))
    assert abs(len(taken) - min(target, PARTS_MAX)) <= 3


@pytest.mark.parametrize(
    ("limit", "expected"), [(2 + 22 * 4, 22), (2 + 23 * 4, 22), (3 + 23 * 4, 23), (4 + 24 * 4, 24)]
)
def test_the_23rd_message_costs_one_byte_more(limit, expected):
    assert len(_fill(limit, [b"part"] * 30)) == expected


def test_no_packet_takes_more_messages_than_a_receiver_accepts():
    for count, expected in ((1, 1), (22, 22), (23, 23), (24, 24), (300, PARTS_MAX)):
        taken = _fill(65_507, [codec.encode(Dead(1, "b", "a"))] * count)
        assert codec.unpack_untrusted(codec.pack(taken)) == [Dead(1, "b", "a")] * expected


@pytest.mark.long
@given(limit=st.integers(900, 1400), messages=st.lists(strategies.messages, max_size=40))
def test_messages_packed_within_the_limit_are_unpacked_in_order(limit, messages):
    taken = _fill(limit, [codec.encode(message) for message in messages])
    if taken:
        assert [codec.encode(each) for each in codec.unpack_untrusted(codec.pack(taken))] == taken


WORST = [
    Ping(2**32 - 1, NAME, NAME, HOST),
    IndirectPing(2**32 - 1, NAME, HOST, NAME, BUDGET_MS_MAX, True, HOST),
    Alive(INCARNATION_MAX, NAME, HOST, b"m" * META_BYTES_MAX, VERSIONS, NAME),
    Suspect(INCARNATION_MAX, NAME, NAME),
    Dead(INCARNATION_MAX, NAME, NAME),
    Conflict(NAME, HOST, HOST),
]


@pytest.mark.parametrize("message", WORST, ids=lambda message: type(message).__name__)
def test_the_longest_legal_message_fits_a_packet_of_the_default_limit(message):
    packet = codec.pack([codec.encode(message)])
    assert len(packet) <= Config.lan(name="a").packet_bytes_max == 1400
    assert codec.unpack_untrusted(packet) == [message]


def test_the_buddy_packet_fits_the_default_limit_with_the_longest_names():
    ping = Ping(2**32 - 1, NAME, NAME)
    accusation = Suspect(INCARNATION_MAX, NAME, NAME)
    assert len(codec.pack([codec.encode(ping), codec.encode(accusation)])) <= 1400


def test_the_longest_alive_message_of_a_member_with_an_ip_address_fits_the_smallest_limit():
    own = Alive(INCARNATION_MAX, NAME, IPV6, b"m" * META_BYTES_MAX, VERSIONS)
    assert len(codec.pack([codec.encode(own)])) <= PACKET_BYTES_MIN


def test_vouchers_and_host_names_of_full_length_need_more_than_the_smallest_limit():
    # As docs/internals/wire.md states, these two messages are the ones omitted below 1,400 bytes.
    vouched = Alive(INCARNATION_MAX, NAME, IPV6, b"m" * META_BYTES_MAX, VERSIONS, NAME)
    hosted = Alive(INCARNATION_MAX, NAME, HOST, b"m" * META_BYTES_MAX, VERSIONS)
    sizes = [len(codec.pack([codec.encode(each)])) for each in (vouched, hosted)]
    assert sizes == [1068, 1057]
    assert len(codec.pack([codec.encode(WORST[2])])) == 1313
