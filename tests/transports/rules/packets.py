"""Contract rules for datagrams: addresses, sending and receiving."""

import socket
from collections import Counter
from contextlib import suppress

import trio
import trio.testing

from trio_gossip._model.addresses import Address
from trio_gossip.transport import Packet

from .base import Outcome, Rules, raises, raises_async


class AddressRules(Rules):
    """Rules for local addresses, advertised addresses and name resolution."""

    async def test_the_two_have_different_addresses_that_stay(self, left, right):
        before = left.local_address, right.local_address
        assert before[0] != before[1]
        assert all(type(each) is Address and 0 < each.port < 65536 for each in before)
        left.send_packet(b"x", before[1])
        assert await self.receive(right, 1)
        assert (left.local_address, right.local_address) == before

    async def test_a_peer_reaches_the_address_that_is_told_to_others(self, left, right):
        advertised = right.advertise_address
        assert not advertised.is_wildcard
        assert advertised.port == right.local_address.port
        left.send_packet(b"x", advertised)
        assert [packet.data for packet in await self.receive(right, 1)] == [b"x"]
        assert right.advertise_address == advertised

    async def test_an_address_of_its_own_stands_for_itself(self, left, right):
        for each in (left, right):
            with trio.fail_after(self.seconds_max):
                assert await left.resolve(each.local_address) == [each.local_address]

    async def test_an_unknown_host_and_one_that_nobody_can_spell_are_oserrors(self, left, right):
        """The host name encoder raises ``UnicodeError``, which callers do not expect."""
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

    def __init__(self):
        self.queries = []

    async def getaddrinfo(self, host, *_, **__):
        self.queries.append(host)
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    async def getnameinfo(self, *_):
        raise AssertionError("unexpected reverse DNS lookup")


class SendingRules(Rules):
    """Rules that packets arrive unchanged and that sending never fails, even with bad input."""

    async def test_a_packet_arrives_with_a_source_that_can_be_answered(self, left, right):
        left.send_packet(b"ping", right.local_address, "right")  # the name is only a hint
        [ping] = await self.receive(right, 1)
        assert ping == Packet(b"ping", left.local_address)
        assert (type(ping), type(ping.data), type(ping.source)) == (Packet, bytes, Address)
        right.send_packet(b"ack", ping.source, None)
        assert await self.receive(left, 1) == [Packet(b"ack", right.local_address)]

    async def test_packets_up_to_the_limit_are_neither_altered_nor_split_nor_joined(
        self, left, right
    ):
        limit = left.packet_limit
        sent = [bytes([n]) * min(n + 1, limit) for n in range(20)]
        sent += [bytes(range(256))[:limit], b"\xa5" * limit]
        for data in sent:
            left.send_packet(data, right.local_address)
        received = await self.receive(right, len(sent))
        assert Counter(packet.data for packet in received) == Counter(sent)
        assert left.packet_limit == limit

    async def test_a_packet_over_the_limit_is_refused_and_not_sent(self, left, right):
        data = bytes(left.packet_limit + 1)
        raises(ValueError, lambda: left.send_packet(data, right.local_address))
        left.send_packet(b"after", right.local_address)
        assert [packet.data for packet in await self.receive(right, 1)] == [b"after"]

    async def test_an_empty_packet_harms_nobody(self, left, right):
        left.send_packet(b"", right.local_address)
        left.send_packet(b"after", right.local_address)
        received = [packet.data for packet in await self.receive(right, 1)]
        if received == [b""]:
            received += [packet.data for packet in await self.receive(right, 1)]
        assert received[-1] == b"after"

    async def test_a_transport_reaches_itself(self, left, right):
        left.send_packet(b"me", left.local_address)
        assert await self.receive(left, 1) == [Packet(b"me", left.local_address)]

    async def test_sending_to_nobody_harms_nothing_and_a_refusal_names_the_target(
        self, left, right
    ):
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

    async def test_sending_to_addresses_that_make_no_sense_never_raises(self, left, right):
        hosts = ["203.0.113.9", "2001:db8::9", "no.such.host.invalid", "", "a\0b", "?" * 99]
        scopes = ["no-such-interface", "a\0b", "\ud800", "9" * 5000]
        for host in (*hosts, *(f"fe80::1%{scope}" for scope in scopes)):
            left.send_packet(b"x", Address(host, 7946))
        for port in (0, 65_536, 10**9, -1):
            left.send_packet(b"x", Address(right.local_address.host, port))
        left.send_packet(b"sane", right.local_address)
        assert [packet.data for packet in await self.receive(right, 1)] == [b"sane"]

    async def test_sending_more_than_anybody_reads_neither_blocks_nor_raises(self, left, right):
        for _ in range(5000):
            left.send_packet(b"x" * min(1000, left.packet_limit), right.local_address)
        assert await self.receive(right, 1)


class ReceivingRules(Rules):
    """Rules that receiving datagrams loses no packet and starves no task."""

    async def test_receiving_is_a_checkpoint_even_when_packets_wait(self, left, right):
        for _ in range(3):
            left.send_packet(b"1", right.local_address)
            await trio.sleep(0.05)
            with trio.testing.assert_checkpoints():
                await right.receive_packets()

    async def test_receiving_returns_at_least_one_and_at_most_a_batch(self, left, right):
        count = 4 * self.batch_packets_max
        for _ in range(count):
            left.send_packet(b"x", right.local_address)
        while count > 0:
            with trio.fail_after(self.seconds_max):
                batch = await right.receive_packets()
            assert 1 <= len(batch) <= self.batch_packets_max
            count -= len(batch)

    async def test_looking_without_waiting_returns_what_is_there_once(self, left, right):
        assert right.receive_packets_nowait() == []
        sent = [bytes([n]) for n in range(2 * self.batch_packets_max)]
        for data in sent:
            left.send_packet(data, right.local_address)
        await trio.sleep(0.05)
        polled = right.receive_packets_nowait()
        assert len(polled) <= self.batch_packets_max
        rest = await self.receive(right, len(sent) - len(polled))
        assert Counter(packet.data for packet in polled + rest) == Counter(sent)
        assert right.receive_packets_nowait() == []

    async def test_a_cancelled_receive_loses_nothing(self, left, right):
        """This holds even if the packet and the cancellation arrive simultaneously."""
        received = []
        sent = [b"%d" % n for n in range(100)]
        for index, data in enumerate(sent):
            async with trio.open_nursery() as nursery:

                @nursery.start_soon
                async def _():
                    received.extend(packet.data for packet in await right.receive_packets())

                await trio.testing.wait_all_tasks_blocked()
                left.send_packet(data, right.local_address)
                if index % 2:
                    await trio.sleep(0.001)
                nursery.cancel_scope.cancel()
        rest = await self.receive(right, len(sent) - len(received))
        assert Counter(received + [packet.data for packet in rest]) == Counter(sent)

    async def test_a_second_receiver_is_turned_away(self, left, right):
        async with trio.open_nursery() as nursery:
            first = Outcome(right.receive_packets)
            nursery.start_soon(first.run)
            await trio.testing.wait_all_tasks_blocked()
            await raises_async(trio.BusyResourceError, right.receive_packets)
            left.send_packet(b"x", right.local_address)
        assert first.value is not None

    async def test_a_flood_does_not_starve_other_tasks(self, left, right):
        turns = received = calls = 0

        async def count_turns():
            nonlocal turns
            while turns < 100_000:  # bounded, since a mock clock cannot advance during this loop
                await trio.lowlevel.checkpoint()
                turns += 1
            raise AssertionError(f"only {received} packets arrived in 100,000 scheduler iterations")

        per_round = 4 * self.batch_packets_max
        while received < 20_000:
            for _ in range(per_round):
                left.send_packet(b"flood", right.local_address)
            await trio.sleep(0.001)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(count_turns)
                left_over = per_round
                while left_over > 0:
                    batch = len(await right.receive_packets())
                    received += batch
                    left_over -= batch
                    calls += 1
                nursery.cancel_scope.cancel()
        assert turns >= calls / 2
