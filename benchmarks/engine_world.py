"""Fixtures for ``bench_engine``: engines without a network, and prebuilt packets.

Everything here uses the engine's public interface: bytes and time go in, and outputs come out.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Iterable, Sequence

import harness  # noqa: F401  # makes the project importable

from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Ack, Alive, Ping
from trio_gossip.engine import (
    CloseExchange,
    Complete,
    Engine,
    OpenExchange,
    Output,
    SendFrame,
    SendPacket,
)

CODEC = NativeCodec()
PACKET_LIMIT = 1400
NEVER = 1e6
"""Interval in seconds that is longer than any benchmark."""

ALIVES_PER_PACKET = 10
"""Number of alive messages per packet in ``Bench.learn``. They fit even with metadata."""


def member_name(number: int) -> str:
    """Return a name of 16 characters."""
    return f"member-{number:09}"


def member_address(number: int) -> Address:
    """Return a unique address for the member with this number."""
    return Address(f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}", 7946)


def alive(number: int, incarnation: int = 1, meta: bytes = b"") -> Alive:
    """Return the alive message of a member."""
    return Alive(incarnation, member_name(number), member_address(number), meta, VERSIONS_DEFAULT)


def packet(*messages: Alive | Ping | Ack) -> bytes:
    """Encode messages into one packet, as it would arrive from the network."""
    return CODEC.pack([CODEC.encode(message) for message in messages])


class Bench:
    """One engine, number 0 by default, whose peers all acknowledge its pings immediately."""

    def __init__(self, number: int = 0, **changes: object) -> None:
        settings: dict[str, object] = {
            "push_pull_interval": NEVER,
            "rejoin_interval": NEVER,
            "ring_interval": None,  # one probe per turn
        }
        self.config = Config.lan(name=member_name(number), **(settings | changes))
        self.address = member_address(number)
        self.engine = Engine(
            self.config,
            self.address,
            rng=random.Random(number),
            packet_limit=PACKET_LIMIT,
        )
        self.now = 1000.0
        self.engine.start(now=self.now)

    def learn(self, numbers: Sequence[int], meta: bytes = b"") -> None:
        """Add members to the engine's table by alive messages.

        Several messages share a packet, because an engine reads only a thousand packets per second
        from unknown peers, and no time passes here.
        """
        for start in range(0, len(numbers), ALIVES_PER_PACKET):
            batch = numbers[start : start + ALIVES_PER_PACKET]
            data = packet(*(alive(number, 1, meta) for number in batch))
            self.engine.receive_packet(data, member_address(batch[0]), now=self.now)

    def step(self) -> list[Output]:
        """Advance the clock to the engine's next deadline, and handle the timeout."""
        self.now = max(self.now, self.engine.next_deadline)
        return self.engine.handle_timeout(now=self.now)

    def answer(self, outputs: Iterable[Output]) -> None:
        """Acknowledge the pings among ``outputs``."""
        for output in outputs:
            ack = ack_of(output)
            if ack is not None:
                assert isinstance(output, SendPacket)
                self.engine.receive_packet(ack, output.address, now=self.now)

    def settle(self) -> None:
        """Advance the clock until the gossip queues are empty."""
        while (seen := self.engine.statistics()).membership_queue or seen.user_queue:
            self.answer(self.step())


def ack_of(output: Output) -> bytes | None:
    """Return the ack packet for a ping, or None if the output is not a ping."""
    if isinstance(output, SendPacket):
        for message in CODEC.unpack_untrusted(output.data):
            if isinstance(message, Ping):
                return packet(Ack(message.sequence))
    return None


class Pipe:
    """A stream between two engines that moves frame by frame, as their drivers would."""

    def __init__(self, initiator: Bench, responder: Bench) -> None:
        self._benches = (initiator, responder)
        self._token = 0

    def push_pull(self) -> int:
        """Run a complete push/pull exchange, and return the number of turns that it took."""
        initiator, responder = self._benches
        self._token += 1
        turns = 1
        outputs = initiator.engine.join(responder.address, token=self._token, now=initiator.now)
        work: deque[tuple[int, Output]] = deque((0, output) for output in outputs)
        exchanges: dict[int, int] = {}
        while True:
            while work:
                side, output = work.popleft()
                for moved in self._perform(side, output, exchanges):
                    turns += 1
                    work.extend(moved)
            for side, bench in enumerate(self._benches):  # the merge runs in slices
                if bench.engine.next_deadline <= bench.now:
                    turns += 1
                    work.extend((side, out) for out in bench.engine.handle_timeout(now=bench.now))
            if not work:
                return turns

    def _perform(
        self, side: int, output: Output, exchanges: dict[int, int]
    ) -> list[list[tuple[int, Output]]]:
        """Perform one engine's output, and return the outputs of each turn that this caused."""
        here, there = self._benches[side], self._benches[1 - side]
        if isinstance(output, OpenExchange):
            exchanges[0] = output.exchange
            exchanges[1] = there.engine.new_exchange()
            accepted = there.engine.exchange_accepted(exchanges[1], here.address, now=there.now)
            opened = here.engine.exchange_opened(output.exchange, now=here.now)
            return [[(1, o) for o in accepted], [(0, o) for o in opened]]
        if isinstance(output, SendFrame):
            other = exchanges[1 - side]
            turns = [
                [
                    (1 - side, o)
                    for o in there.engine.exchange_received(other, output.data, now=there.now)
                ]
            ]
            if output.more:
                written = here.engine.exchange_writable(output.exchange, now=here.now)
                turns.append([(side, o) for o in written])
            return turns
        if isinstance(output, Complete):
            assert output.error is None, output.error
        assert not isinstance(output, CloseExchange) or not output.drain, "an exchange was refused"
        return []
