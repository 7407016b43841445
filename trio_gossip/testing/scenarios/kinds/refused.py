"""Steps in which unknown peers send invalid streams and packets, which a member must reject.

None of this input may have any effect, so all rules keep applying. Unlike the steps in ``hostile``,
these steps do not set ``Checker.strangers_spoke``.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import Versions
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.frames import FRAME_BYTES_MAX, RECORDS_MAX, frame_header
from trio_gossip.codec.messages import (
    Alive,
    Broadcast,
    Conflict,
    MessageAck,
    MessageChunk,
    MessageOpen,
    Ping,
    Record,
    StreamAck,
    StreamPing,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)
from trio_gossip.testing.checkers.delivery import sealed
from trio_gossip.testing.scenarios.kind import Theme
from trio_gossip.testing.scenarios.kinds.hostile import UNKNOWN_PEER, pack, repeated
from trio_gossip.testing.scenarios.step import ScenarioStage, SkipStep

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence

    from trio_gossip.codec.messages import Frame
    from trio_gossip.testing.scenarios.step import Step, Undo
    from trio_gossip.testing.simulation.process import Process

HELD_RECORDS: Final = 512
"""Maximum records in an unfinished table, because more would take too long to generate. A member
has to reject some tables only if its ``members_max`` is not above this.
"""

HELD_TRIED: Final = 6
"""Number of tables that are started at once, which is more than a member may buffer."""

MESSAGE_BYTES: Final = 300_000
"""Maximum bytes in an unfinished message, because more would take too long to generate. A member
has to reject some messages only if its ``message_bytes_max`` is not above this.
"""

MESSAGES_TRIED: Final = 7
"""Number of messages that are started at once, which is more than a member may buffer."""

_CODEC: Final = NativeCodec()
_DIALLER: Final = Address("stranger", 40_000)
_VERSIONS: Final = Versions().pack()
_FAKE_MEMBERS: Final = 6
_READ_SECONDS: Final = 0.05  # delay between two frames
_FAR: Final = 5000  # beyond the deduplication window for broadcasts
_PAYLOAD_BYTES: Final = 60
_CHUNK_BYTES: Final = 100_000

Conversation: TypeAlias = "Callable[[Process, random.Random], list[Frame]]"


def _running_unencrypted(stage: ScenarioStage, name: str) -> None:
    stage.running(name)
    if stage.simulation.sealing is not None:
        raise SkipStep("strangers cannot speak")


STREAMS: Final = Theme(names=(1, 1), needs=ScenarioStage.running)
"""Streams that violate the protocol."""

COUNTED: Final = Theme(
    names=(1, 1),
    needs=_running_unencrypted,
    amount=(1.0, 1000.0),
    amounts=(3.0, 12.0),
    counts=True,
    durations=(0.0, 5.0),
    weight=0.4,
)
"""Input that a member must reject and count. It is sent only to a member that can run, and so is
able to count it.
"""

ATTACKS: Final = Theme(names=(1, 1), needs=ScenarioStage.present, gentle_most=1)
"""Multi-part attacks on a member that is present. A gentle scenario has at most one of each."""


# -- streams ----------------------------------------------------------------------------


def _open_stream(
    stage: ScenarioStage, victim: Process, frames: Sequence[Frame | bytes], *, breaks: bool = False
) -> None:
    """Open a stream to ``victim``, and send frames or invalid bytes one by one.

    After the last one, the stream is reset if it ``breaks``, and goes silent otherwise.
    """
    simulation = stage.simulation
    runtime = simulation._runtime  # pyright: ignore[reportPrivateUsage] - no call has no peer
    engine = victim.engine
    exchange = engine.new_exchange()
    simulation.injected["stream_forged"] += 1
    runtime.give(victim, engine.exchange_accepted, exchange, _DIALLER)

    def deliver(frame: Frame | bytes) -> None:
        data = frame if isinstance(frame, bytes) else _CODEC.encode_frame(frame)
        runtime.give(victim, engine.exchange_received, exchange, data)

    for number, frame in enumerate(frames):
        simulation.at(number * _READ_SECONDS, partial(deliver, frame))
    if breaks:
        end = partial(runtime.give, victim, engine.exchange_failed, exchange, DialFailure.RESET)
        simulation.at(len(frames) * _READ_SECONDS, end)


def _fake_records(rng: random.Random, count: int) -> list[Record]:
    first = rng.getrandbits(32)
    return [
        Record(
            f"ghost{first + offset}", Address(f"ghost{first + offset}", 7946), b"", _VERSIONS, 1, 0
        )
        for offset in range(count)
    ]


def _table(rng: random.Random) -> tuple[SyncOpen, list[Record]]:
    records = _fake_records(rng, _FAKE_MEMBERS)
    return SyncOpen(records[0].name, records[0].address, rng.random() < 0.5), records


def _of_table(frames: Callable[[SyncOpen, list[Record]], list[Frame]]) -> Conversation:
    return lambda _victim, rng: frames(*_table(rng))


_BROKEN: Final[tuple[Conversation, ...]] = (
    # A record is missing, a record is duplicated, or there are more records than announced.
    _of_table(lambda opening, records: [opening, SyncMembers(records[:-1]), SyncEnd(len(records))]),
    _of_table(
        lambda opening, records: [
            opening,
            SyncMembers([*records, records[-1]]),
            SyncEnd(len(records) + 1),
        ]
    ),
    _of_table(lambda opening, records: [opening, SyncMembers(records), SyncEnd(len(records) - 1)]),
    # The sender is missing from its own table, or there are zero or two opening frames.
    _of_table(
        lambda opening, records: [opening, SyncMembers(records[1:]), SyncEnd(len(records) - 1)]
    ),
    _of_table(lambda _opening, records: [SyncMembers(records), SyncEnd(len(records))]),
    _of_table(
        lambda opening, records: [opening, opening, SyncMembers(records), SyncEnd(len(records))]
    ),
    # A message is for another member, longer than announced, or over the size limit.
    lambda _victim, _rng: [MessageOpen("stranger", "nobody", 5), MessageChunk(b"lost!")],
    lambda victim, _rng: [MessageOpen("stranger", victim.name, 4), MessageChunk(b"more!")],
    lambda victim, _rng: [
        MessageOpen("stranger", victim.name, victim.config.message_bytes_max + 1),
        MessageChunk(b"begin"),
    ],
    # An unsolicited ack, and a ping for another member.
    lambda _victim, rng: [StreamAck(rng.getrandbits(32)) if rng.random() < 0.5 else MessageAck()],
    lambda _victim, rng: [StreamPing(rng.getrandbits(32), "nobody", "stranger")],
)
"""Frame sequences that each contain one protocol violation."""


@STREAMS.kind(
    "forged-streams",
    "unknown peers open this many streams with invalid tables and messages",
    amount=(1.0, 1000.0),
    amounts=(3.0, 20.0),
    counts=True,
    durations=(0.0, 10.0),
)
@repeated
def _forged_streams(stage: ScenarioStage, victim: Process, rng: random.Random) -> None:
    _open_stream(stage, victim, rng.choice(_BROKEN)(victim, rng), breaks=True)


@STREAMS.kind(
    "half-streams",
    "unknown peers open this many streams that break or stall in the middle of a table",
    amount=(1.0, 1000.0),
    amounts=(1.0, 8.0),
    counts=True,
    durations=(0.0, 10.0),
    weight=0.7,
)
@repeated
def _half_streams(stage: ScenarioStage, victim: Process, rng: random.Random) -> None:
    opening, records = _table(rng)
    frames: list[Frame] = [opening, SyncMembers(records)]
    _open_stream(stage, victim, frames[: rng.randint(0, 2)], breaks=rng.random() < 0.5)


@STREAMS.kind(
    "held-tables",
    "unknown peers send a member several large tables at once, and never finish them",
    needs=ScenarioStage.present,
    gentle_most=1,
    weight=0.1,
)
def _held_tables(stage: ScenarioStage, step: Step, name: str) -> None:
    victim = stage.running(name)
    size = min(victim.config.members_max, HELD_RECORDS)
    rng = stage.rng(step)
    for _ in range(HELD_TRIED):
        records = _fake_records(rng, size)
        parts = [SyncMembers(records[at : at + RECORDS_MAX]) for at in range(0, size, RECORDS_MAX)]
        _open_stream(stage, victim, [SyncOpen(records[0].name, records[0].address, False), *parts])


# -- input that is rejected and counted -------------------------------------------------


def _deliver_forged(stage: ScenarioStage, victim: Process, packet: bytes) -> None:
    """Deliver a forged packet that the victim must reject, and that therefore excuses nothing."""
    simulation = stage.simulation
    simulation.injected["refusable"] += 1
    runtime = simulation._runtime  # pyright: ignore[reportPrivateUsage] - inject() excuses
    runtime.arrive(victim, packet, UNKNOWN_PEER)


def _fake_alive(victim: Process, incarnation: int, versions: bytes) -> bytes:
    return pack(Alive(incarnation, f"{victim.name}-ghost", UNKNOWN_PEER, b"", versions))


@COUNTED.kind(
    "malformed", "a member receives this many packets with a single defect each", weight=0.7
)
@repeated
def _malformed(stage: ScenarioStage, victim: Process, rng: random.Random) -> None:
    packets = (
        _fake_alive(victim, 0, _VERSIONS),
        _fake_alive(victim, 1, _VERSIONS[:2]),
        _fake_alive(victim, 1, _VERSIONS + b"\x01"),
        pack(Ping(7, victim.name, "stranger")) + b"\x00",
    )
    if victim.can_run:
        _deliver_forged(stage, victim, rng.choice(packets))


@COUNTED.kind("false-conflicts", "a member receives this many forged reports of a name conflict")
@repeated
def _conflict(stage: ScenarioStage, victim: Process, _rng: random.Random) -> None:
    if victim.can_run:
        _deliver_forged(stage, victim, pack(Conflict(victim.name, victim.address, UNKNOWN_PEER)))


@COUNTED.kind("long-frames", "unknown peers open this many streams that announce a 1 MiB frame")
@repeated
def _long_frame(stage: ScenarioStage, victim: Process, _rng: random.Random) -> None:
    if victim.can_run:
        _open_stream(stage, victim, [frame_header(2 * FRAME_BYTES_MAX) + bytes(8)], breaks=True)


@ATTACKS.kind(
    "impostor",
    "this many broadcasts are forged in the name of a newcomer that joins just afterwards",
    amount=(1.0, 20.0),
    amounts=(1.0, 5.0),
    counts=True,
    durations=(8.0, 20.0),
    weight=0.7,
)
def _impostor(stage: ScenarioStage, step: Step, seed: str) -> Undo:
    """Forge broadcasts in the name of a member that nobody knows yet.

    The real member then joins and sends its own broadcasts. It leaves when the step ends.
    """
    simulation = stage.simulation
    name = f"i{int(step.at * 1000)}-{seed}"
    if simulation.sealing is not None or name in simulation.processes:
        raise SkipStep("strangers cannot speak, or it is there")
    process = simulation.start(name, config=stage.config_of(name))
    epoch = process.first_incarnation
    for counter in range(1, int(step.amount) + 1):
        packet = pack(Broadcast(name, epoch, _FAR + counter, b"forged"))
        _deliver_forged(stage, stage.running(seed), packet)
    stage.addresses[name] = process.address
    simulation.join(name, stage.addresses[seed])

    def broadcast(number: int) -> None:
        if stage.is_present(name):  # the step may end before all broadcasts are sent
            payload = sealed(b"%d %s" % (number, name.encode()), _PAYLOAD_BYTES)
            simulation.do(name, "broadcast", payload)

    for number in range(int(step.amount)):
        simulation.at(step.seconds / 2 + 0.1 * number, partial(broadcast, number))
    return lambda: stage.dismiss(process)


@ATTACKS.kind(
    "held-messages",
    "unknown peers send a member several large messages at once, and never finish them",
    weight=0.4,
)
def _held_messages(stage: ScenarioStage, _step: Step, name: str) -> None:
    victim = stage.running(name)
    size = min(victim.config.message_bytes_max, MESSAGE_BYTES)
    chunks = [
        MessageChunk(bytes(min(size - 1 - at, _CHUNK_BYTES)))
        for at in range(0, size - 1, _CHUNK_BYTES)
    ]
    for _ in range(MESSAGES_TRIED):
        _open_stream(stage, victim, [MessageOpen("stranger", name, size), *chunks])
