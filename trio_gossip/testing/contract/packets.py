"""Contract rules for datagrams: addresses, sending and receiving."""

import socket
from collections import Counter
from contextlib import suppress
from typing import NoReturn

import trio
import trio.testing

from trio_gossip._model.addresses import Address
from trio_gossip.testing.contract.base import Outcome, Rules, raises, rule
from trio_gossip.transport import Packet, Transport


class AddressRules(Rules):
    """Rules for local addresses, advertised addresses and name resolution."""

    @rule("local_address is a constant Address of its own, with a port from 1 to 65535.")
    async def test_the_two_have_different_addresses_that_stay(
        self, left: Transport, right: Transport
    ) -> None:
        before = left.local_address, right.local_address
        assert before[0] != before[1]
        assert all(type(address) is Address and 0 < address.port < 65536 for address in before)
        left.send_packet(b"x", before[1])
        assert await self.receive(right, 1)
        assert (left.local_address, right.local_address) == before

    @rule("advertise_address is no wildcard, has the local port, and can be reached.")
    async def test_a_peer_reaches_the_address_that_is_told_to_others(
        self, left: Transport, right: Transport
    ) -> None:
        advertised = right.advertise_address
        assert not advertised.is_wildcard
        assert advertised.port == right.local_address.port
        left.send_packet(b"x", advertised)
        assert [packet.data for packet in await self.receive(right, 1)] == [b"x"]
        assert right.advertise_address == advertised

    @rule("resolve returns a transport's own address unchanged.")
    async def test_an_address_of_its_own_stands_for_itself(
        self, left: Transport, right: Transport
    ) -> None:
        for transport in (left, right):
            with trio.fail_after(self.seconds_max):
                assert await left.resolve(transport.local_address) == [transport.local_address]

    @rule(
        "resolve raises OSError for an unknown or malformed host. If the test class sets "
        "every_name_is_an_address, it returns each address unchanged, without DNS."
    )
    async def test_an_unknown_host_and_one_that_nobody_can_spell_are_oserrors(
        self, left: Transport, right: Transport
    ) -> None:
        # For some of these, the IDNA codec raises UnicodeError, which callers do not expect.
        resolver = FailingResolver()
        trio.socket.set_custom_hostname_resolver(resolver)
        for host in (self.unknown_host, "a..b", "x" * 64 + ".example", "\u2488com", "a\0b"):
            found = None
            with trio.fail_after(self.seconds_max), suppress(OSError):
                found = await left.resolve(Address(host, 7946))
            assert found == ([Address(host, 7946)] if self.every_name_is_an_address else None)
        if self.every_name_is_an_address:
            assert not resolver.queries, "a network with its own namespace must not query DNS"


class FailingResolver(trio.abc.HostnameResolver):
    """A replacement for the system resolver, so that no test makes a DNS query."""

    def __init__(self) -> None:
        self.queries: list[object] = []

    async def getaddrinfo(self, host: object, *_: object, **__: object) -> NoReturn:
        self.queries.append(host)
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    async def getnameinfo(self, sockaddr: object, flags: int) -> NoReturn:
        raise AssertionError("unexpected reverse DNS lookup")


class SendingRules(Rules):
    """Rules that packets arrive unchanged and that sending never fails, even with bad input."""

    @rule("A Packet has the bytes that were sent, and the sender's local_address as its source.")
    async def test_a_packet_arrives_with_a_source_that_can_be_answered(
        self, left: Transport, right: Transport
    ) -> None:
        left.send_packet(b"ping", right.local_address, "right")  # the name is only a hint
        [ping] = await self.receive(right, 1)
        assert ping == Packet(b"ping", left.local_address)
        assert (type(ping), type(ping.data), type(ping.source)) == (Packet, bytes, Address)
        right.send_packet(b"ack", ping.source, None)
        assert await self.receive(left, 1) == [Packet(b"ack", right.local_address)]

    @rule("Packets of up to packet_limit bytes are never altered, split or merged.")
    async def test_packets_up_to_the_limit_are_neither_altered_nor_split_nor_joined(
        self, left: Transport, right: Transport
    ) -> None:
        limit = left.packet_limit
        sent = [bytes([n]) * min(n + 1, limit) for n in range(20)]
        sent += [bytes(range(256))[:limit], b"\xa5" * limit]
        received: list[Packet] = []
        for start in range(0, len(sent), self.buffered_packets):
            burst = sent[start : start + self.buffered_packets]
            for data in burst:
                left.send_packet(data, right.local_address)
            received += await self.receive(right, len(burst))
        assert Counter(packet.data for packet in received) == Counter(sent)
        assert left.packet_limit == limit

    @rule("send_packet raises ValueError for more than packet_limit bytes, and sends nothing.")
    async def test_a_packet_over_the_limit_is_refused_and_not_sent(
        self, left: Transport, right: Transport
    ) -> None:
        data = bytes(left.packet_limit + 1)
        raises(ValueError, lambda: left.send_packet(data, right.local_address))
        left.send_packet(b"after", right.local_address)
        assert [packet.data for packet in await self.receive(right, 1)] == [b"after"]

    @rule("An empty packet is delivered or dropped, and does not affect the next one.")
    async def test_an_empty_packet_harms_nobody(self, left: Transport, right: Transport) -> None:
        left.send_packet(b"", right.local_address)
        left.send_packet(b"after", right.local_address)
        received = [packet.data for packet in await self.receive(right, 1)]
        if received == [b""]:
            received += [packet.data for packet in await self.receive(right, 1)]
        assert received[-1] == b"after"

    @rule("A transport can send a packet to its own address.")
    async def test_a_transport_reaches_itself(self, left: Transport, right: Transport) -> None:
        left.send_packet(b"me", left.local_address)
        assert await self.receive(left, 1) == [Packet(b"me", left.local_address)]

    @rule("A packet to nobody raises nothing, and a refusal names only its target, once.")
    async def test_sending_to_nobody_harms_nothing_and_a_refusal_names_the_target(
        self, left: Transport, right: Transport
    ) -> None:
        assert left.refusals_nowait() == []
        nobody = await self.address_of_nobody((left, right))
        for _ in range(20):
            left.send_packet(b"anybody?", nobody)
            await trio.sleep(0.001)  # lets a network error reach the sender
            left.receive_packets_nowait()
        await trio.sleep(0.05)
        assert {refused.address for refused in left.refusals_nowait()} <= {nobody}
        assert left.refusals_nowait() == []
        left.send_packet(b"anybody?", nobody)
        for one, other in ((left, right), (right, left)):
            one.send_packet(b"still here", other.local_address)
            assert [packet.data for packet in await self.receive(other, 1)] == [b"still here"]

    @rule("send_packet drops a packet to a malformed or unreachable address, without an error.")
    async def test_sending_to_addresses_that_make_no_sense_never_raises(
        self, left: Transport, right: Transport
    ) -> None:
        hosts = ["203.0.113.9", "2001:db8::9", "no.such.host.invalid", "", "a\0b", "?" * 99]
        scopes = ["no-such-interface", "a\0b", "\ud800", "9" * 5000]
        for host in (*hosts, *(f"fe80::1%{scope}" for scope in scopes)):
            left.send_packet(b"x", Address(host, 7946))
        for port in (0, 65_536, 10**9, -1):
            left.send_packet(b"x", Address(right.local_address.host, port))
        left.send_packet(b"sane", right.local_address)
        assert [packet.data for packet in await self.receive(right, 1)] == [b"sane"]

    @rule("send_packet neither blocks nor raises when a buffer is full.")
    async def test_sending_more_than_anybody_reads_neither_blocks_nor_raises(
        self, left: Transport, right: Transport
    ) -> None:
        for _ in range(5000):
            left.send_packet(b"x" * min(1000, left.packet_limit), right.local_address)
        assert await self.receive(right, 1)


class ReceivingRules(Rules):
    """Rules that receiving datagrams loses no packet and starves no task."""

    @rule("receive_packets is a checkpoint, even if packets are waiting.")
    async def test_receiving_is_a_checkpoint_even_when_packets_wait(
        self, left: Transport, right: Transport
    ) -> None:
        for _ in range(3):
            left.send_packet(b"1", right.local_address)
            await trio.sleep(0.05)
            with trio.testing.assert_checkpoints():
                await right.receive_packets()

    @rule("receive_packets returns at least one packet, and at most batch_packets_max.")
    async def test_receiving_returns_at_least_one_and_at_most_a_batch(
        self, left: Transport, right: Transport
    ) -> None:
        sent = 4 * self.batch_packets_max
        for _ in range(sent):
            left.send_packet(b"x", right.local_address)
        count = min(sent, self.buffered_packets)  # the others may have been dropped
        while count > 0:
            with trio.fail_after(self.seconds_max):
                batch = await right.receive_packets()
            assert 1 <= len(batch) <= self.batch_packets_max
            count -= len(batch)

    @rule("receive_packets_nowait returns at most one batch, and no packet twice.")
    async def test_looking_without_waiting_returns_what_is_there_once(
        self, left: Transport, right: Transport
    ) -> None:
        assert right.receive_packets_nowait() == []
        count = min(2 * self.batch_packets_max, self.buffered_packets)
        sent = [b"%d" % n for n in range(count)]
        for data in sent:
            left.send_packet(data, right.local_address)
        await trio.sleep(0.05)
        polled = right.receive_packets_nowait()
        assert len(polled) <= self.batch_packets_max
        rest = await self.receive(right, len(sent) - len(polled))
        assert Counter(packet.data for packet in polled + rest) == Counter(sent)
        assert right.receive_packets_nowait() == []

    @rule("A cancelled receive_packets loses no packet, even one that has just arrived.")
    async def test_a_cancelled_receive_loses_nothing(
        self, left: Transport, right: Transport
    ) -> None:
        received: list[bytes] = []

        async def receive_once() -> None:
            received.extend(packet.data for packet in await right.receive_packets())

        sent = [b"%d" % n for n in range(100)]
        for index, data in enumerate(sent):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(receive_once)
                await trio.testing.wait_all_tasks_blocked()
                left.send_packet(data, right.local_address)
                if index % 2:
                    await trio.sleep(0.001)
                nursery.cancel_scope.cancel()
        rest = await self.receive(right, len(sent) - len(received))
        assert Counter(received + [packet.data for packet in rest]) == Counter(sent)

    @rule("A new refusal wakes receive_packets, if the transport reports refusals.")
    async def test_a_refusal_wakes_the_receiver(self, left: Transport, right: Transport) -> None:
        nobody = await self.address_of_nobody((left, right))
        left.send_packet(b"anybody?", nobody)
        await trio.sleep(0.05)
        left.receive_packets_nowait()  # a socket may report its errors only to a read
        if not left.refusals_nowait():
            return

        # Another address, because a transport may hold packets to the first for a handshake.
        nobody = await self.address_of_nobody((left, right))
        with trio.move_on_after(self.seconds_max) as waiting:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(left.receive_packets)
                await trio.testing.wait_all_tasks_blocked()
                left.send_packet(b"anybody?", nobody)
        if waiting.cancelled_caught:  # which is right if the transport limits its reports
            assert not left.refusals_nowait(), "receive_packets kept waiting after a refusal"

    @rule("A second task in receive_packets gets BusyResourceError.")
    async def test_a_second_receiver_is_turned_away(
        self, left: Transport, right: Transport
    ) -> None:
        async with trio.open_nursery() as nursery:
            first = Outcome(right.receive_packets)
            nursery.start_soon(first.run)
            await trio.testing.wait_all_tasks_blocked()
            await self.raises_async(trio.BusyResourceError, right.receive_packets)
            left.send_packet(b"x", right.local_address)
        assert first.value is not None

    @rule("Other tasks keep running while receive_packets works through a flood.")
    async def test_a_flood_does_not_starve_other_tasks(
        self, left: Transport, right: Transport
    ) -> None:
        turns = 0

        async def count_turns() -> None:
            nonlocal turns
            while turns < 100_000:  # bounded, since a mock clock cannot advance during this loop
                turns += 1
                await trio.lowlevel.checkpoint()
            raise AssertionError("the packets did not arrive in 100,000 scheduler iterations")

        calls = 0
        turns_during_calls = 0
        per_round = min(4 * self.batch_packets_max, self.buffered_packets)
        for _ in range(160):
            for _ in range(per_round):
                left.send_packet(b"flood", right.local_address)
            await trio.sleep(0.001)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(count_turns)
                await trio.lowlevel.checkpoint()  # lets the counting start
                turns_before = turns
                left_over = per_round
                while left_over > 0:
                    left_over -= len(await right.receive_packets())
                    calls += 1
                turns_during_calls += turns - turns_before
                nursery.cancel_scope.cancel()
        assert turns_during_calls >= calls / 2
