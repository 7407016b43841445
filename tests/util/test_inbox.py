"""The packet inbox: urgent packets first, bounded size, and no starvation."""

import pytest

from trio_gossip._util.inbox import INBOX_BYTES_MAX, INBOX_PACKETS_MAX, URGENT_IN_TURN, Inbox


def filled(*packets):
    inbox = Inbox(lambda data: data.startswith(b"!"))
    for packet in packets:
        inbox.put(packet, packet)
    return inbox


def test_urgent_packets_come_first_and_each_kind_keeps_its_order():
    inbox = filled(b"1", b"!1", b"2", b"!2")
    assert [inbox.pop() for _ in range(len(inbox))] == [b"!1", b"!2", b"1", b"2"]
    assert not inbox
    with pytest.raises(IndexError):
        inbox.pop()


def test_a_flood_of_urgent_packets_does_not_starve_normal_packets():
    inbox = filled(b"1", b"2", *[b"!"] * (3 * URGENT_IN_TURN))
    order = [inbox.pop() for _ in range(len(inbox))]
    assert order.index(b"1") == URGENT_IN_TURN
    assert order.index(b"2") == 2 * URGENT_IN_TURN + 1
    assert order[-1] == b"!"


def test_the_inbox_is_full_at_its_packet_limit_or_its_byte_limit():
    inbox = filled(*[b""] * (INBOX_PACKETS_MAX - 1))
    assert not inbox.is_full
    inbox.put(b"!", b"!")
    assert inbox.is_full
    inbox.pop()
    assert not inbox.is_full

    half = bytes(INBOX_BYTES_MAX // 2)
    inbox = filled(half)
    assert not inbox.is_full
    inbox.put(half, half)
    assert inbox.is_full
    inbox.pop()
    inbox.pop()
    assert inbox.bytes == 0
